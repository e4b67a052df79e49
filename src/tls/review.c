/*-------------------------------------------------------------------------
 *
 * review.c
 *	  Whether the configured TLS settings may replace the working ones. See review.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "tls/review.h"

#include <stdlib.h>

#include "common/readfile.h"

#define HOUR	((time_t) 3600)
#define DAY		(24 * HOUR)

/*
 * How often the files are read: while they keep the worker from using its settings, while they have a flaw
 * or expire soon, and otherwise.
 */
#define URGENT_PERIOD	ZKL_MS(2000)
#define FLAW_PERIOD		ZKL_MS(10000)
#define CALM_PERIOD		ZKL_MS(HOUR * 1000)

#define WARNING_PERIOD	ZKL_MS(DAY * 1000)

static void
set_name(const ZklTlsReview *review, const char **name, const char *value)
{
	free((void *) *name);
	*name = review->tls ? strdup(value != NULL ? value : "") : NULL;
	if (review->tls && *name == NULL)
		review->host->fail("out of memory");
}

void
zkl_tls_review_configure(ZklTlsReview *review, const ZklTarget *target, bool tls)
{
	review->tls = tls;
	review->credentials_file = target->credentials_file;
	review->is_keytab = target->sasl == ZKL_SASL_GSSAPI;
	set_name(review, &review->files.ca, target->ssl_ca_file);
	set_name(review, &review->files.cert, target->ssl_cert_file);
	set_name(review, &review->files.key, target->ssl_key_file);

	/* The log repeats what is still wrong after a reload. */
	review->logged_fault[0] = review->logged_skipped[0] = '\0';
	review->next_warning = 0;
}

static void
set_trouble(const ZklTlsReview *review, ZklTrouble cause, const char *text)
{
	ZklEvent   *event = zkl_events_push(review->events, ZKL_EVENT_TROUBLE);

	if (event == NULL)
		review->host->fail("out of memory");
	else
	{
		event->cause = cause;
		snprintf(event->text, sizeof(event->text), "%s", text);
	}
}

/* Log a text unless it is empty or the same as "logged", which becomes that text. */
static void
log_once(const ZklTlsReview *review, char *logged, size_t size, const char *text, const char *detail)
{
	char		message[ZKL_TROUBLE_SIZE + 16];

	snprintf(message, sizeof(message), "zklock: %s", text);
	if (text[0] != '\0' && strcmp(text, logged) != 0)
		review->host->log(ZKL_LOG_WARNING, message, detail, NULL);
	snprintf(logged, size, "%s", text);
}

/*
 * Describe a certificate whose renewal is overdue, and log that once a day. Returns false if there is none.
 * doc/examples/postgres_exporter.yml recognizes the text.
 */
static bool
warn_of_expiry(ZklTlsReview *review, const ZklTlsReport *report, char text[ZKL_TLS_TEXT_SIZE])
{
	time_t		now = time(NULL);
	char		date[ZKL_TLS_DATE_SIZE];
	char		message[ZKL_TLS_TEXT_SIZE + 16];

	if (now < report->overdue_at || now >= report->expires_at)
		return false;
	snprintf(text, ZKL_TLS_TEXT_SIZE, "the certificate in %s expires on %s", report->expiring_file,
			 zkl_tls_date(report->expires_at, date));
	if (zkl_now() < review->next_warning)
		return true;
	review->next_warning = zkl_now() + WARNING_PERIOD;
	snprintf(message, sizeof(message), "zklock: %s", text);
	review->host->log(ZKL_LOG_WARNING, message, NULL,
					  "Replace the certificate before then. The next connection uses the new files.");
	return true;
}

bool
zkl_tls_review(ZklTlsReview *review, bool has_connected, bool is_connected)
{
	ZklTlsReport report = {0};
	char		fault[ZKL_TROUBLE_SIZE] = "";
	char		expiry[ZKL_TLS_TEXT_SIZE] = "";
	bool		expiring;
	bool		unusable;
	bool		flawed;
	bool		refused;

	if (review->tls)
		zkl_tls_check(&review->files, &report);
	unusable = report.error[0] != '\0';
	flawed = !unusable && report.flaw[0] != '\0';
	expiring = !unusable && warn_of_expiry(review, &report, expiry);

	/*
	 * If the previous certificate has expired too, only an open connection is
	 * worth keeping.
	 */
	refused = has_connected &&
		(unusable || (flawed && !report.flaws_are_accepted && (is_connected || !report.previous_has_expired)));

	if (refused && (unusable || !report.previous_has_expired))
		snprintf(fault, sizeof(fault), "%s; the previous settings stay in use until this is corrected",
				 unusable ? report.error : report.flaw);
	else if (unusable)
		snprintf(fault, sizeof(fault), "%s; new connections to %s fail until this is corrected", report.error,
				 review->coordinator);
	else if (flawed)
		snprintf(fault, sizeof(fault), "%s; new connections fail if %s checks client certificates", report.flaw,
				 review->coordinator);
	set_trouble(review, ZKL_TROUBLE_TLS_FILES, unusable && !refused ? fault : "");
	set_trouble(review, ZKL_TROUBLE_TLS_WARNING, unusable && !refused ? "" : fault);
	set_trouble(review, ZKL_TROUBLE_EXPIRY, expiry);
	log_once(review, review->logged_fault, sizeof(review->logged_fault), fault,
			 refused ? "A change of zklock.hosts takes effect only after the correction." : NULL);
	log_once(review, review->logged_skipped, sizeof(review->logged_skipped), report.skipped,
			 "The worker uses the other certificates of the file.");

	refused = refused || (has_connected && zkl_credentials_check(review->credentials_file, review->is_keytab) != NULL);
	if (unusable || refused)
		review->next_check = zkl_now() + URGENT_PERIOD;
	else
		review->next_check = zkl_now() + (flawed || expiring ? FLAW_PERIOD : CALM_PERIOD);
	if (fault[0] != '\0')
		review->next_date = 0;
	else
		review->next_date = expiring ? report.expires_at : report.overdue_at;
	return !refused;
}

bool
zkl_tls_review_is_due(const ZklTlsReview *review)
{
	return zkl_tls_fell_back() || zkl_now() >= review->next_check ||
		(review->next_date != 0 && time(NULL) >= review->next_date);
}
