/*-------------------------------------------------------------------------
 *
 * report.c
 *	  Messages of zklock-run.
 *
 * A write to standard error blocks while its reader is slow, and the lock checks must go on. The
 * descriptor cannot be made non-blocking, because the command shares it. So the wrapper queues its
 * messages in a pipe, and a thread copies them.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "run/report.h"

bool		report_quiet = false;

/* The ends of the pipe; -1 while messages are written directly. */
static int	queue[2] = {-1, -1};
static pthread_t writer;

static void
write_to_stderr(const char *text, size_t length)
{
	while (length > 0)
	{
		struct pollfd output = {.fd = STDERR_FILENO, .events = POLLOUT};
		ssize_t		written = write(STDERR_FILENO, text, length);

		if (written >= 0)
		{
			text += written;
			length -= written;
		}
		else if (errno == EAGAIN)
			(void) poll(&output, 1, -1);
		else if (errno != EINTR)
			return;
	}
}

/* The thread takes no lock, so the wrapper can fork beside it. */
static void *
copy_messages(void *argument)
{
	char		text[PIPE_BUF];
	ssize_t		length;

	while ((length = read(queue[0], text, sizeof(text))) > 0)
		write_to_stderr(text, length);
	return NULL;
}

void
report_begin_queue(void)
{
	sigset_t	all;
	sigset_t	mask;
	int			error;

	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &mask);
	if (pipe2(queue, O_CLOEXEC) != 0 || fcntl(queue[1], F_SETFL, O_NONBLOCK) != 0)
		error = errno;
	else
		error = pthread_create(&writer, NULL, copy_messages, NULL);
	pthread_sigmask(SIG_SETMASK, &mask, NULL);
	if (error != 0)
	{
		report_leave_queue();
		report_fatal(STATUS_SYSTEM, "could not start the thread for messages: %s", strerror(error));
	}
	atexit(report_end_queue);
}

void
report_leave_queue(void)
{
	close(queue[1]);
	queue[1] = -1;
}

void
report_end_queue(void)
{
	if (queue[1] < 0)
		return;
	report_leave_queue();
	pthread_join(writer, NULL);
}

void
report(const char *format, ...)
{
	char		message[PIPE_BUF] = "zklock-run: ";
	size_t		length = strlen(message);
	va_list		arguments;

	va_start(arguments, format);
	vsnprintf(message + length, sizeof(message) - length, format, arguments);
	va_end(arguments);

	/* The messages of libpq end in a newline. */
	length = strlen(message);
	if (message[length - 1] != '\n')
		message[length++] = '\n';
	if (queue[1] < 0)
		write_to_stderr(message, length);
	else if (write(queue[1], message, length) < 0)
		return;					/* the queue is full */
}

void *
check_allocation(void *pointer)
{
	if (pointer == NULL)
		report_fatal(STATUS_SYSTEM, "out of memory");
	return pointer;
}
