/*-------------------------------------------------------------------------
 *
 * syscall_filter.c
 *	  Imitate systemd's SystemCallFilter, as a preloaded library.
 *
 * ALLOWED_SYSCALLS lists the numbers of the permitted calls. Any other call kills the process with
 * SIGSYS. Its children inherit the filter.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/prctl.h>

static struct sock_filter rules[BPF_MAXINSNS];
static struct sock_fprog program = {.filter = rules};

static void
add_rule(unsigned short code, unsigned int operand, unsigned char skip_if_false)
{
	struct sock_filter rule = {.code = code, .k = operand, .jf = skip_if_false};

	rules[program.len++] = rule;
}

__attribute__((constructor))
static void
install_filter(void)
{
	char	   *allowed = getenv("ALLOWED_SYSCALLS");

	if (allowed == NULL)
		return;
	add_rule(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr), 0);
	while (*allowed != '\0' && program.len < BPF_MAXINSNS - 3)
	{
		add_rule(BPF_JMP | BPF_JEQ | BPF_K, (unsigned int) strtoul(allowed, &allowed, 10), 1);
		add_rule(BPF_RET | BPF_K, SECCOMP_RET_ALLOW, 0);
	}
	add_rule(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS, 0);
	unsetenv("ALLOWED_SYSCALLS");
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) != 0)
		abort();
}
