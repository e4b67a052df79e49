/*-------------------------------------------------------------------------
 *
 * pooler.c
 *	  Notice that PgBouncer has given this backend to another client.
 *
 * PgBouncer remembers the parameters that each client was told. When it links a client to a connection with other
 * values, it first sets the client's, in one message: the *replay*. While a backend has a backend-level lock, it
 * reports DateStyle and application_name with additional blanks, so each change of the client causes a replay of
 * both. The settings themselves do not change. The blanks in DateStyle, the *tag*, are random, and are in the
 * middle, because drivers look at both ends of that value.
 *
 * One parameter would not do, because a direct client can set it too. But PgBouncer before 1.22 does not replay an
 * empty application_name. Where that is the connection's default, DateStyle alone counts if it is set to the
 * reported form of its value or its default.
 *
 * A replay is a simple query of nothing but SET statements, each of which ends with a semicolon.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/pg_prng.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"

#include "backend/holds.h"
#include "backend/pooler.h"

#define TAG_LENGTH	32

/* The blanks of the current client. The first is a tab, which PostgreSQL's own spelling never has. */
static char tag[TAG_LENGTH + 1];

static const PQcommMethods *next_methods = NULL;
static bool is_tagged = false;	/* the client was told the tag */
static bool must_report = false;

/* What the client's current message has done. */
static bool has_set_style = false;
static bool has_sent_tag = false;
static bool is_replay = false;
static bool has_other_reply = false;	/* than those of SET */

static void
choose_tag(void)
{
	for (int i = 0; i < TAG_LENGTH; i++)
		tag[i] = i == 0 || pg_prng_bool(&pg_global_prng_state) ? '\t' : ' ';
}

/* Sends both parameters. It allocates nothing, because it must not fail. */
static void
report(bool with_tag)
{
	const char *style = GetConfigOption("DateStyle", false, false);
	int			first = (int) strcspn(style, " ");
	char		message[NAMEDATALEN + 64];

	snprintf(message, sizeof(message), "DateStyle%c%.*s%s%s", 0, first, style, with_tag ? tag : "", style + first);
	(void) next_methods->putmessage('S', message, sizeof("DateStyle") + strlen(message + sizeof("DateStyle")) + 1);
	snprintf(message, sizeof(message), "application_name%c%s%s", 0, application_name, with_tag ? " " : "");
	(void) next_methods->putmessage('S', message,
									sizeof("application_name") + strlen(message + sizeof("application_name")) + 1);
	is_tagged = with_tag;
	must_report = false;
}

/* Runs before ReadyForQuery, and so after PostgreSQL's own reports. A pooler can change the client after it. */
static void
end_message(bool is_idle)
{
	bool		holds = false;

	if (is_replay && is_tagged && !has_other_reply && is_idle)
	{
		for (int i = 0; i < zkl_nholds; i++)
			zkl_holds[i].is_passed_on = true;
		choose_tag();
	}
	has_set_style = has_sent_tag = is_replay = has_other_reply = false;
	if (!is_idle)
		return;
	for (int i = 0; !holds && i < zkl_nholds; i++)
		holds = !zkl_holds[i].is_passed_on && zkl_holds[i].mode != ZKL_MODE_PERMIT;
	if (holds != is_tagged || (holds && must_report))
		report(holds);
}

static int
put_message(char type, const char *data, size_t length)
{
	/* ParameterStatus may replace a tagged value. */
	must_report |= type == 'S';
	if (type == 'Z')
		end_message(data[0] == 'I');
	else if (type == 'C' ? strcmp(data, "SET") != 0 : type != 'S' && type != 'N' && type != 'A')
		has_other_reply = true;
	return next_methods->putmessage(type, data, length);
}

/* PgBouncer begins a connection with no other settings than these, and in this spelling. */
static bool
may_be_pgbouncer(void)
{
	if (whereToSendOutput != DestRemote || MyProcPort == NULL || MyProcPort->cmdline_options != NULL)
		return false;
	for (int i = 0; i < list_length(MyProcPort->guc_options); i += 2)
	{
		const char *name = list_nth(MyProcPort->guc_options, i);

		if (strcmp(name, "application_name") != 0 && strcmp(name, "client_encoding") != 0 &&
			strcmp(name, "datestyle") != 0 && strcmp(name, "timezone") != 0)
			return false;
	}
	return true;
}

void
zkl_pooler_watch(void)
{
	static PQcommMethods methods;

	if (next_methods != NULL || !may_be_pgbouncer())
		return;
	choose_tag();
	next_methods = PqCommMethods;
	methods = *next_methods;
	methods.putmessage = put_message;
	PqCommMethods = &methods;
}

void
zkl_pooler_note_set(const PlannedStmt *stmt)
{
	VariableSetStmt *set = (VariableSetStmt *) stmt->utilityStmt;
	A_Const    *constant = list_length(set->args) == 1 ? linitial(set->args) : NULL;
	char	   *value;

	/* Only a statement that ends with a semicolon has a length. */
	if (stmt->stmt_len <= 0 || set->kind != VAR_SET_VALUE || set->is_local || constant == NULL ||
		!IsA(constant, A_Const) || !IsA(&constant->val, String))
		return;
	value = strVal(&constant->val);
	if (strcmp(set->name, "datestyle") == 0)
	{
		has_sent_tag = strchr(value, '\t') != NULL;
		if (has_sent_tag)
			zkl_pooler_watch();
		has_set_style = must_report = true;

		/* A direct client can restore a value with its own tag. */
		if (has_sent_tag)
			is_replay |= strstr(value, tag) == NULL;
		else if (GetConfigOptionResetString("application_name")[0] == '\0')
			is_replay |= strcmp(value, GetConfigOption("DateStyle", false, false)) == 0 ||
				strcmp(value, GetConfigOptionResetString("DateStyle")) == 0;
	}
	else if (strcmp(set->name, "application_name") == 0 && has_set_style && next_methods != NULL)
	{
		size_t		length = strlen(value);

		is_replay |= !has_sent_tag;

		/*
		 * A holder has come to another backend. Its name must not keep the
		 * blank.
		 */
		if (has_sent_tag && length > 0 && value[length - 1] == ' ')
			value[length - 1] = '\0';
	}
}
