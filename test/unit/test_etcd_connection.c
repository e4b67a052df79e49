/*-------------------------------------------------------------------------
 *
 * test_etcd_connection.c
 *	  The connection to etcd: its start, logins, surveys, and the warnings from a member's status.
 *
 * The cases run all of src/etcd against a simulated etcd; see etcd_rig.h.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include <sys/wait.h>
#include <unistd.h>

#include "check.h"
#include "etcd_rig.h"
#include "scarce_memory.h"

#define STATUS_PERIOD	SECONDS(15)
#define DENIED_PERIOD	SECONDS(3600)
#define HISTORY_PERIOD	SECONDS(2 * 3600)
#define MEGABYTES(n)	((int64_t) (n) << 20)

/* With the shortest session timeout, the worker warns of this many keys. */
#define SHORTEST_T		SECONDS(4)
#define MANY_KEYS		300

#define CHECK_WRITES	" put /z/.zklock/checks/"
#define HISTORY_READS	"Txn get /z///$"
#define NOSPACE			"8 etcdserver: mvcc: database space exceeded"

static bool
grants_a_lock(ZklTime within)
{
	RigLock    *lock = rig_request("free", ZKL_MODE_READ);

	return RUN_UNTIL(rig_holds(lock), within);
}

/* ------------------------------------------------------------------------
 * The status
 * ------------------------------------------------------------------------
 */

static RigLock *many[MANY_KEYS];

static void
hold_many(void)
{
	char		name[16];

	for (int i = 0; i < MANY_KEYS; i++)
	{
		snprintf(name, sizeof(name), "%d", i);
		many[i] = rig_request(name, ZKL_MODE_EXCLUSIVE);
	}
	rig_run(SECONDS(4));
}

/* "version" is NULL if etcd denies the status. "role_error" is etcd's reply to RoleList; root gets none. */
static void
start_with_many_keys(const char *version, const char *role_error)
{
	rig_prepare(ONE_MEMBER);
	rig.target.session_timeout = SHORTEST_T;
	if (version != NULL)
		wire.version = version;
	else
		wire_refuse("Status", ALWAYS, PERMISSION_DENIED);
	if (role_error != NULL)
		wire_refuse("RoleList", ALWAYS, role_error);
	rig_attach();
	hold_many();
}

static void
test_too_many_keys(void)
{
	static const char warning[] = "300 locks and waits may be too many";

	start_with_many_keys("3.6.14", PERMISSION_DENIED);
	CHECK(rig_trouble_has(ZKL_TROUBLE_KEYS, warning), "a user other than root is warned of too many keys");
	CHECK(rig_logged(warning) == 1 && rig_logged("more than about 600 keys") == 1,
		  "the log has that once, with the limit");
	CHECK(wire_count("RoleList") == 1 && rig_holds(many[MANY_KEYS - 1]), "it costs one request, and no lock");
	for (int i = 0; i < MANY_KEYS; i++)
		rig_release(many[i]);
	rig_run(STATUS_PERIOD + SECONDS(1));
	CHECK(!rig_trouble_has(ZKL_TROUBLE_KEYS, ""), "the warning ends after the release");
	hold_many();
	CHECK_INT(rig_logged(warning), 2, "it is logged again when the keys return");
	CHECK_CLEAN_END();

	start_with_many_keys(NULL, PERMISSION_DENIED);
	CHECK_INT(rig_logged(warning), 1, "an unknown version gets the warning too");
	CHECK_CLEAN_END();

	start_with_many_keys("3.6.14", NULL);
	CHECK(wire_count("RoleList") == 1 && rig_logged(warning) == 0, "root gets no warning");
	CHECK_CLEAN_END();

	start_with_many_keys("3.6.10", NULL);
	CHECK_INT(wire_count("RoleList"), 0, "the role is not checked on a version that moves keys in linear time");
	CHECK_CLEAN_END();
}

static void
test_denied_status(void)
{
	rig_start(ONE_MEMBER);
	wire.db_size = MEGABYTES(2000);
	CHECK(RUN_UNTIL(rig_trouble_has(ZKL_TROUBLE_QUOTA, "assuming the default quota"), STATUS_PERIOD + SECONDS(1)),
		  "the status shows a large database");
	wire_refuse("Status", ALWAYS, PERMISSION_DENIED);
	rig_run(3 * STATUS_PERIOD);
	CHECK_INT(rig_logged("does not show its status to this user"), 1, "a denied status is logged once");
	CHECK(rig_health().version[0] == '\0' && !rig_trouble_has(ZKL_TROUBLE_QUOTA, ""),
		  "the version and the size are unknown");
	CHECK(!rig_trouble_has(ZKL_TROUBLE_PERMISSION, "") && grants_a_lock(MOMENT), "locks still work");
	CHECK_CLEAN_END();
}

/* etcd counts each denied request as a failure. */
static void
test_denied_status_is_seldom(void)
{
	int			before;

	rig_start(ONE_MEMBER);
	wire_refuse("Status", ALWAYS, PERMISSION_DENIED);
	rig_run(STATUS_PERIOD + SECONDS(1));
	before = wire_count("Status");
	rig_run(DENIED_PERIOD - 2 * STATUS_PERIOD);
	CHECK_INT(wire_count("Status") - before, 0, "a denied status is not requested again for an hour");
	rig_run(4 * STATUS_PERIOD);
	CHECK_INT(wire_count("Status") - before, 1, "then it is requested once");

	wire_calm();
	wire_cut();
	CHECK(RUN_UNTIL(rig_health().version[0] != '\0', SECONDS(3)), "a new connection requests it at once");
	before = wire_count("Status");
	rig_run(2 * STATUS_PERIOD + SECONDS(2));
	CHECK_INT(wire_count("Status") - before, 2, "a permitted status has the usual period");
	CHECK_CLEAN_END();
}

/* Only the refusal of a write shows the alarm then. */
static void
test_full_without_status(void)
{
	RigLock    *refused;

	rig_start(ONE_MEMBER);
	wire_refuse("Status", ALWAYS, PERMISSION_DENIED);
	wire_refuse(" (put|touch) ", ALWAYS, NOSPACE);
	wire_cut();
	rig_run(SECONDS(1));
	refused = rig_request("a", ZKL_MODE_EXCLUSIVE);
	rig_run(2 * STATUS_PERIOD);
	CHECK(refused->state == RIG_REFUSED, "a full database refuses a request although the status is denied");
	CHECK(rig_trouble_has(ZKL_TROUBLE_FULL, "NOSPACE"), "the trouble names the alarm");
	wire_calm();
	rig_run(T);
	CHECK(grants_a_lock(MOMENT), "locks are granted after the alarm");
	CHECK_CLEAN_END();
}

static void
test_quota(void)
{
	static const char warning[] = "etcd's database uses 80 MB of 100 MB";

	rig_start(ONE_MEMBER);
	wire.db_quota = MEGABYTES(100);
	wire.db_size = MEGABYTES(74);
	rig_run(STATUS_PERIOD + SECONDS(1));
	CHECK(!rig_trouble_has(ZKL_TROUBLE_QUOTA, ""), "no warning below three quarters of the reported quota");
	wire.db_size = MEGABYTES(80);
	wire_fault(WIRE_GARBLE, "Status", 1);
	rig_run(3 * STATUS_PERIOD);
	CHECK(rig_trouble_has(ZKL_TROUBLE_QUOTA, warning), "a warning above them, despite one garbled status");
	CHECK(rig_logged(warning) == 1 && rig_logged("assuming") == 0, "it is logged once");
	wire.db_size = MEGABYTES(10);
	rig_run(STATUS_PERIOD + SECONDS(1));
	CHECK(!rig_trouble_has(ZKL_TROUBLE_QUOTA, ""), "it ends after a defragmentation");
	CHECK_CLEAN_END();
}

static void
test_unsupported_version(void)
{
	const char *advice;

	rig_start(ONE_MEMBER);
	wire.version = "3.3.27";
	rig_run(STATUS_PERIOD + SECONDS(1));
	advice = rig_health().version_advice;
	CHECK(advice != NULL && strstr(advice, "3.4") != NULL, "etcd 3.3 gets the advice to upgrade");
	CHECK(advice != NULL && rig_logged(advice) == 1, "the log has it too");
	CHECK_CLEAN_END();
}

/* The check of the history needs no status. */
static void
test_failed_history_query(void)
{
	rig_prepare(ONE_MEMBER);
	rig.target.session_timeout = SECONDS(300);
	rig.target.nslots = 1;
	wire_refuse("Status", ALWAYS, PERMISSION_DENIED);
	rig_attach();
	rig_run(2 * STATUS_PERIOD);
	store.revision += 1000;
	store_put("/elsewhere", "", 0);
	rig_run(HISTORY_PERIOD - 3 * STATUS_PERIOD);
	wire_refuse(HISTORY_READS, 1, TIMED_OUT);
	CHECK(RUN_UNTIL(wire_has_struck(), 4 * STATUS_PERIOD), "after two hours, a query for the history fails");
	CHECK_INT(rig_logged("not compacted"), 0, "that causes no warning");
	rig_run(STATUS_PERIOD + SECONDS(1));
	CHECK_INT(rig_logged("not compacted for two hours"), 1, "the query is repeated, and finds the old revision");
	CHECK_CLEAN_END();
}

/* ------------------------------------------------------------------------
 * Connections and logins
 * ------------------------------------------------------------------------
 */

static void
test_goaway_at_start(void)
{
	rig_prepare(THREE_MEMBERS);
	wire.greetings[0] = GREETING_GOAWAY;
	rig_attach();
	CHECK(grants_a_lock(MOMENT), "a member that begins with GOAWAY is left at once");
	CHECK_INT(rig_logged("127.0.0.1:2379: the member is closing its connections"), 1, "the log says why");
	CHECK_CLEAN_END();
}

static void
test_stream_ids_used_up(void)
{
	RigLock    *held;

	rig_start(ONE_MEMBER);
	held = rig_hold("held", ZKL_MODE_EXCLUSIVE);
	wire_use_up_stream_ids();
	CHECK(grants_a_lock(MOMENT), "a request that a connection does not accept is sent on the next one");
	CHECK(rig_holds(held) && rig_logged("accepts no more requests") == 1, "no lock is lost, and the log says why");
	CHECK_CLEAN_END();
}

static void
test_late_refusal_of_token(void)
{
	RigLock    *late;

	rig_prepare(ONE_MEMBER);
	rig_use_credentials();
	rig_attach();
	rig_run(MOMENT);
	wire_refuse("Txn keys /z/late//", 1, INVALID_TOKEN);
	wire_fault(WIRE_HOLD_REPLY, "Txn keys /z/late//", 1);
	late = rig_try("late");
	rig_run(MOMENT);
	wire_refuse(" put /z/free//", 1, INVALID_TOKEN);
	CHECK(grants_a_lock(MOMENT) && wire_count("Authenticate") == 2, "a refused token causes a login");
	wire_release();
	CHECK(RUN_UNTIL(rig_holds(late), MOMENT), "a call whose refusal arrives after that login is sent again");
	CHECK_INT(wire_count("Authenticate"), 2, "it needs no further login");
	CHECK_CLEAN_END();
}

/* ------------------------------------------------------------------------
 * Surveys
 * ------------------------------------------------------------------------
 */

/* Returns whether the first survey has ended at once, with all three members in one healthy cluster. */
static bool
all_members_agree(void)
{
	bool		granted = grants_a_lock(MOMENT);

	return granted && !rig_trouble_has(ZKL_TROUBLE_PROVISIONAL, "") && rig_logged("diverged") == 0;
}

/* A token becomes invalid between the login and this call of a survey, as when its member restarts. */
static void
check_survey_without_token(const char *calls)
{
	rig_prepare(THREE_MEMBERS);
	rig_use_credentials();
	wire_refuse(calls, 1, INVALID_TOKEN);
	rig_attach();
	CHECK(all_members_agree(), "a survey continues after a login for \"%s\"", calls);
	CHECK_INT(wire_count(" keys /z/.zklock/checks0"), 3, "all members are compared");
	CHECK_CLEAN_END();
}

static void
test_garbled_check(void)
{
	rig_prepare(THREE_MEMBERS);
	wire_fault(WIRE_GARBLE, "127.0.0.3:2379 Txn" CHECK_WRITES, ALWAYS);
	rig_attach();
	CHECK(all_members_agree(), "a member with a garbled reply to the check does not count as diverged");
	CHECK_INT(wire_count("127.0.0.3:2379 Txn keys "), 0, "it gives no checksum");
	CHECK_CLEAN_END();
}

static void
test_deleted_check_key(void)
{
	rig_prepare(THREE_MEMBERS);
	wire_fault(WIRE_HOLD_REQUEST, "127.0.0.[23]:2379 Txn" CHECK_WRITES, 2);
	rig_attach();
	CHECK(RUN_UNTIL(wire_count(CHECK_WRITES) == 3, MOMENT) && store.nversions == 1,
		  "one member has created the check key");
	store_delete(store.versions[0].key);
	wire_release();
	CHECK(all_members_agree(), "its deletion by another client does not count as a divergence");
	CHECK(wire_count(CHECK_WRITES) >= 6, "the survey is repeated");
	CHECK_CLEAN_END();
}

static void
test_survey_without_answers(void)
{
	rig_prepare(THREE_MEMBERS);
	rig_attach();
	rig_run(ZKL_MS(1));
	for (int i = 0; i < 3; i++)
		wire.greetings[i] = GREETING_SILENT;
	CHECK(!grants_a_lock(T / 2), "no session begins while the survey gets no answer");
	CHECK_INT(rig_logged("the members did not identify their cluster in time"), 1, "the log says why");
	wire_calm();
	CHECK(grants_a_lock(T), "it begins when the members answer");
	CHECK_CLEAN_END();
}

/* The second member was down during all surveys so far, and the next survey is slow. */
static void
test_failover_to_unverified_member(void)
{
	RigLock    *lock;

	rig_prepare(THREE_MEMBERS);
	wire.greetings[1] = GREETING_REFUSED;
	rig_attach();
	lock = rig_hold("a", ZKL_MODE_EXCLUSIVE);
	wire.greetings[0] = GREETING_REFUSED;
	wire.greetings[1] = GREETING_READY;
	wire_fault(WIRE_HOLD_REQUEST, "LeaseGrant", ALWAYS);
	wire_cut();
	rig_run(T / 8);
	CHECK(!rig_health().connected, "the worker waits for the survey of an unknown member");
	CHECK(RUN_UNTIL(rig_health().connected, MOMENT), "after T/8 it uses the member, because the lease is running");
	rig_run(2 * T);
	CHECK(rig_holds(lock), "the lock is kept");
	CHECK_CLEAN_END();
}

/* ------------------------------------------------------------------------
 * No memory
 * ------------------------------------------------------------------------
 */

/* How a worker's process ends. */
#define EXIT_NO_FAILURE		10
#define EXIT_OUT_OF_MEMORY	11

static void
end_worker(const char *message)
{
	_exit(strcmp(message, "out of memory") == 0 ? EXIT_OUT_OF_MEMORY : 1);
}

/* Start a worker in a new process, up to its first request. Returns the exit code, or -1 after a crash. */
static int
start_with_failing_allocation(int number)
{
	static ZklHost host;
	int			status;

	rig_prepare("etcds://127.0.0.1:2379");
	host.log = rig.target.host->log;
	host.fail = end_worker;
	rig.target.host = &host;
	if (fork() == 0)
	{
		failing_allocation = number;
		rig_attach();
		rig_run(ZKL_MS(1));
		_exit(failing_allocation > 0 ? EXIT_NO_FAILURE : 0);
	}
	return wait(&status) > 0 && WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

static void
test_start_without_memory(void)
{
	int			number = 1;
	int			code;

	while ((code = start_with_failing_allocation(number)) == EXIT_OUT_OF_MEMORY)
		number++;
	CHECK(code == EXIT_NO_FAILURE && number > 1,
		  "each of %d failed allocations at the start ends the worker with an error",
		  number - 1);
}

int
main(void)
{
	test_too_many_keys();
	test_denied_status();
	test_denied_status_is_seldom();
	test_full_without_status();
	test_quota();
	test_unsupported_version();
	test_failed_history_query();

	test_goaway_at_start();
	test_stream_ids_used_up();
	test_late_refusal_of_token();

	check_survey_without_token("LeaseGrant");
	check_survey_without_token("127.0.0.2:2379 LeaseTimeToLive");
	check_survey_without_token("127.0.0.2:2379 Txn" CHECK_WRITES);
	test_garbled_check();
	test_deleted_check_key();
	test_survey_without_answers();
	test_failover_to_unverified_member();

	test_start_without_memory();
	return check_done();
}
