/*-------------------------------------------------------------------------
 *
 * internal.h
 *	  What the files of this folder share: the coordinator's state, and who does what.
 *
 *	cluster.c		the functions of coordinator.h, events, log lines
 *	members.c		connections to one member at a time, calls and their answers
 *	auth.c			logins, and the token that goes with each call
 *	choice.c		the cluster in use, and when it is chosen again
 *	survey.c		the votes of the members in zklock.hosts
 *	identity.c		the cluster of one address
 *	session.c		the lease's steps, the session's beginning and end
 *	writes.c		what slots want, batched; looks
 *	contenders.c	slots: one queue machine for each, and the keys that they hold by
 *	orphans.c		keys on our lease that no slot owns
 *	watches.c		keys that are watched
 *	watch_stream.c	the connection for watches, and whether it works
 *	questions.c		what backends ask of the cluster
 *	notes.c			of that, what servers keep there beside their locks
 *	listing.c		and the names of all locks and jobs, in pages
 *	beside.c		keys of others that use a lock's name in another way
 *	namesakes.c		another server that has our name
 *	status.c		the members' version, size and alarms
 *	build.c			requests, put together in an arena
 *
 * Pure: lease.c (the rule for the deadline), queue.c (one request's way), frame.c and
 * outcome.c (gRPC), majority.c, version.c. The connection itself is in channel.c and tls.c; the
 * messages are in messages.proto, from which protoc-c makes messages.pb-c.[ch].
 *
 * All of it runs in the worker's main thread; nothing here has a thread, and nothing
 * blocks, except for etcd_session_close().
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_ETCD_INTERNAL_H
#define ZKL_ETCD_INTERNAL_H

#include <assert.h>
#include <inttypes.h>
#include <stdlib.h>

#include "common/causes.h"
#include "common/events.h"
#include "common/readfile.h"
#include "common/hosts.h"
#include "common/resolve.h"
#include "coordinator.h"
#include "etcd/grpc/build.h"
#include "etcd/grpc/channel.h"
#include "etcd/lease.h"
#include "etcd/queue.h"

#define Max(a, b)	((a) > (b) ? (a) : (b))
#define Min(a, b)	((a) < (b) ? (a) : (b))

/* So many slots at most in one transaction: etcd takes 128 operations, and a nested one
 * may not have more than what its parent leaves. */
#define BATCH_MAX			60

/* So many calls with looks may be under way. */
#define LOOK_CALLS_MAX		16

#define RETRY_PERIOD		ZKL_MS(1000)

/* What etcd did not do, and may do another time, is not asked for in a loop. */
#define AGAIN_PERIOD		ZKL_MS(100)

#define WATCH_METHOD		"/etcdserverpb.Watch/Watch"

#define SEVERAL_CLUSTERS	"zklock.hosts names members of different etcd clusters"

/* Room for an entry of zklock.hosts. */
#define MEMBER_NAME_SIZE	(ZKL_HOST_SIZE + ZKL_PORT_SIZE + 4)

#define BESIDE_TOLD			16

/* Of a member's database, in bytes, unless it was started with another one. */
#define DEFAULT_QUOTA		(INT64_C(2) * 1024 * 1024 * 1024)

/* A key that is so old is watched by its owner. */
#define WATCH_OWN_AFTER		ZKL_MS(50)

/* Room for <root>/<name>// and the last part of a key of ours. */
#define KEY_SIZE			(ZKL_ROOT_MAX + 1 + ZKL_NAME_MAX + 2 + ZKL_OWN_NODE_SIZE)

/* How far is a slot, by what the worker has been told? */
typedef enum SlotStep
{
	SLOT_FREE = 0,				/* not in use */
	SLOT_WANTED,				/* no outcome yet */
	SLOT_GRANTED,
	SLOT_OVER					/* busy, refused, lost with its session or by
								 * itself, or given up: only GONE is to come */
} SlotStep;

/* What a slot watches. */
typedef enum Role
{
	ROLE_OWN,					/* the key that it holds, or will hold, by */
	ROLE_AHEAD					/* the one that it waits for, if that is not
								 * ours, or all of them */
} Role;

#define ROLES	2

typedef struct Watch
{
	bool		wanted;
	bool		asked;			/* on this connection, as "id" */
	int64_t		id;
	int64_t		from;			/* revision */
	bool		puts;			/* changes too, not only the deletion */
	char		node[ZKL_NODE_SIZE];	/* last part of the key; "" = all keys */
} Watch;

/* A request, and the lock that it became. */
typedef struct Slot
{
	SlotStep	step;
	ZklWant		want;
	bool		let_go;			/* by the worker */
	bool		silent;			/* let go or given up: the worker hears only
								 * of its end */
	ZklEtcdQueue queue;
	int			place;			/* whose key it has, or -1 */
	int			behind;			/* whose key it waits for, or -1: that of
								 * another server, or nobody's */
	int			next_behind;	/* the next that waits for the same one */
	unsigned int lock;			/* a number made of its lock's name: the same
								 * for all who want it */
	int			told_ahead;		/* by the latest QUEUED, as the next */
	bool		told_reader;
	int			counted;		/* so many were ahead of its key, when they
								 * were last counted: by its creation, or by a
								 * look at all of them */
	bool		count;			/* the next look is to count them */
	bool		waited;			/* somebody was ahead of it */
	bool		alone;			/* not in a batch: one that it was in failed */
	bool		blind;			/* a reader that cannot be told of what kind
								 * those ahead are: their values are too long */
	bool		denied;			/* etcd has refused it, and that was why */
	char		refused[ZKL_REFUSAL_SIZE];	/* what etcd said then */
	bool		in_todo;
	bool		in_backlog;
	ZklTime		since;			/* that it stands in the queue */
	ZklTime		retry_at;		/* etcd refused what has to be done */
	ZklTime		kept_since;		/* etcd refuses to delete its key; 0 = it does
								 * not */
	ZklTime		delete_at;		/* its key is deleted earlier only if
								 * something is put */
	int			heir;			/* whose key its deletion looks at, since that
								 * one had its turn without a look; or -1 */
	int64_t		heir_created;	/* that key's create_revision */
	int64_t		overwritten;	/* somebody else has written its key's value
								 * then; 0 = it says whose it is */
	Watch		watches[ROLES];

	/* who holds the lock? May be asked of a slot that is FREE by now */
	ZklQuestion *holder;		/* to be answered; NULL = nothing */
	bool		holder_asked;	/* it is under way ... */
	uint32_t	holder_turn;	/* ... as the one with this number */
	ZklTime		holder_at;		/* not before this, since etcd did not tell */
} Slot;

/*
 * A place is a key's name: <session>-<place>. Names are used again, the lowest that is
 * free first, because etcd keeps each name that was ever deleted in its index until it is
 * compacted, and looks at all of them. So a place is taken until its key is known to be
 * gone.
 */
typedef struct Place
{
	int			users[2];		/* slots, -1 = none: the second is a read lock
								 * beside the write lock. Free if there are
								 * none */
	int			behind;			/* the first of the slots that wait for its
								 * key, or -1; see Slot */
	int64_t		created;		/* create_revision of the latest key that an
								 * answer has shown here; 0 = none in this
								 * session */
} Place;

#define CHOICE_ADDRESSES	96

/* The cluster in use, see choice.c. */
typedef struct Choice
{
	uint64_t	cluster;		/* its ID; 0 = none */
	uint32_t	list;			/* hash of the zklock.hosts that it was chosen
								 * for; 0 = none */
	bool		confirmed;		/* by a majority; otherwise it is provisional */
	bool		conflict;		/* no new lock is granted */
	int			n;
	struct
	{
		uint32_t	hash;
		bool		stray;		/* in another cluster with the same ID */
	}			addresses[CHOICE_ADDRESSES];	/* the latest first */
} Choice;

/*
 * What a session needs to be attached to again, in shared memory that the postmaster
 * keeps when it restarts its children after a crash. Never on disk, so a copy of the
 * data directory cannot touch the original's session.
 */
typedef struct Survivor
{
	uint64_t	incarnation;	/* of the shared memory whose slots it belongs
								 * to */
	int64_t		session;		/* 0 = none */
	ZklEtcdLeaseSaved lease;

	/*
	 * leases of sessions that are over: to be revoked, but not before this,
	 * since what was committed under their locks may have passed its check
	 */
	int64_t		old[2];
	ZklTime		old_until;

	int64_t		namesake;		/* see namesakes.c; 0 = none */

	Choice		choice;
	ZklSavedAddresses addresses;
} Survivor;

_Static_assert(sizeof(Survivor) <= ZKL_SURVIVOR_SIZE, "the survivor does not fit");

typedef struct ZklCoordinator Etcd;
typedef struct Call Call;
typedef struct Survey Survey;

/* What became of a call. The message is unpacked by the handler. */
typedef struct Answer
{
	ZklEtcdOutcome outcome;
	int			code;			/* gRPC's status, -1 = none */
	const char *text;			/* what was said with it */
	const uint8_t *bytes;		/* DONE: the message */
	size_t		len;
} Answer;

typedef void (*Answered) (Etcd *etcd, Call *call, const Answer *answer, ZklTime now);

/* A call that is under way, or waits for a token. */
struct Call
{
	Answered	answered;
	ZklTime		sent;
	int64_t		floor;			/* revision that the cluster had shown by then */
	uint64_t	term;			/* likewise */
	uint32_t	turn;			/* the handler's */
	int			place;			/* likewise */
	ZklEtcdLeaseStep step;		/* likewise */
	bool		fenced;			/* likewise */
	int			logins;			/* times that it was sent again with another
								 * token */
	uint32_t	login;			/* "logins" of the coordinator when it was
								 * last sent */
	bool		local;			/* the member answers by itself: that says
								 * nothing of the cluster */
	bool		of_lease;		/* a step of the lease's: how well the member
								 * is shows by them */
	Call	   *next;			/* of those that wait for one */
	Call	   *next_write;		/* see "writes" below */
	const char *method;
	uint8_t    *bytes;			/* of the request */
	size_t		len;
	int			n;
	struct
	{
		int			slot;
		uint32_t	turn;
		ZklEtcdWanted what;

		/* LOOK: parts of the answer */
		int			own;		/* our own key; -1 = there is none */
		int			queue;

		/*
		 * LOOK: the queue's keys come without their values. CREATE: and in no
		 * order
		 */
		bool		unread;

		unsigned int lock;		/* CREATE: as the slot's */

		/* DELETE: likewise */
		int			heir;
		int64_t		heir_created;
	}			items[BATCH_MAX];
};

/* The connection, by what may be done with it. */
typedef enum LinkState
{
	LINK_NONE = 0,				/* looking a name up, or waiting to try again */
	LINK_CONNECTING,
	LINK_IDENTIFYING,			/* the member is asked for its cluster */
	LINK_AUTHENTICATING,
	LINK_CONNECTED,
	LINK_LEAVING				/* the member goes: it answers what it has,
								 * and takes nothing more */
} LinkState;

/* Why are the members to be asked for their clusters? A later value includes the earlier. */
typedef enum SurveyReason
{
	SURVEY_NONE = 0,
	SURVEY_CHECK,				/* only a majority can change the choice */
	SURVEY_ANEW					/* a start, a reload, the end of a session */
} SurveyReason;

/* When surveys run, see choice.c. */
typedef struct Chooser
{
	Survey	   *survey;			/* in progress, or NULL */
	SurveyReason reason;		/* of that one */
	bool		decided;		/* its result has been acted on */
	uint64_t	tag;			/* of the chosen cluster in it; 0 = none */
	SurveyReason wanted;		/* of the next one */
	ZklTime		due;			/* likewise */
	ZklTime		earliest;		/* for a repetition */
	bool		met_stray;		/* since the latest one began */
	ZklTime		unverified_since;	/* the connection waits for the tag of its
									 * address; 0 = it does not */
	ZklCauses	causes;
} Chooser;

/* What to do with the member of the connection for calls. */
typedef enum Verdict
{
	VERDICT_USE,
	VERDICT_WAIT,				/* for a survey */
	VERDICT_NO_CLUSTER,			/* none is chosen */
	VERDICT_STRAY				/* it is in another one */
} Verdict;

/* A question of backends, see ZklQuestion. */
typedef struct Asked
{
	bool		open;			/* to be answered */
	bool		begun;			/* under way on this connection */
	uint32_t	turn;			/* answers with another one are stale */
	ZklTime		retry_at;		/* not before this, since etcd did not tell */
	int			rows;			/* so many at most: fewer after an answer that
								 * was too long */
	ZklQuestion question;
} Asked;

/* The search for orphans, see orphans.c. */
typedef struct Sweep
{
	ZklTime		due;			/* the next one does not start before this */
	bool		running;
	char	  **keys;			/* candidates; each is malloc'd, as is the
								 * array */
	int			nkeys;
	int			ndone;			/* the current batch starts here */
	int			nbatch;			/* candidates in the current batch */
	int			ndeleting;		/* of those, the ones being deleted: */
	const char *deleting[BATCH_MAX];
} Sweep;

struct ZklCoordinator
{
	ZklTarget	target;
	char	   *hosts;			/* our copy of target.hosts */
	char	   *files[3];		/* its ssl_ca_file, ssl_cert_file,
								 * ssl_key_file */
	Survivor   *survivor;
	ZklEvents	events;

	EtcdArena	arena;			/* of one call, or one answer */

	/* members.c */
	LinkState	link;
	int			member;			/* whose turn it is, among the hosts */
	int			attempts;		/* to connect, since the latest step of the
								 * lease; with each round another address of a
								 * name */
	bool		resolving;		/* this attempt has started its lookup */
	ZklTime		retry_at;
	ZklTime		opened_at;		/* when the latest attempt began */
	ZklTime		silent_since;	/* last answer of the cluster's, or first
								 * unanswered call */
	ZklTime		failing_since;	/* so long it has said of the lease's steps
								 * only that it cannot; 0 = it can */
	char		failure[ZKL_ETCD_TEXT_SIZE];	/* what it said */
	char		leaving[ZKL_ETCD_TEXT_SIZE];	/* why the member is left in
												 * the next run(); "" = it is
												 * not */
	ZklTrouble	leaving_cause;	/* its entry in zk_session.trouble */
	ZklTime		leaving_since;	/* LINK_LEAVING */
	ZklEtcdChannel *channel;	/* NULL if LINK_NONE */
	ZklEtcdChannel *watch_channel;
	ZklTime		watch_retry_at;
	ZklTime		watch_opened_at;
	bool		watch_ready;	/* its stream is there */
	char		address[ZKL_SERVER_SIZE];	/* numeric, of the member */
	char		server[ZKL_SERVER_SIZE];	/* as it is called */
	char	   *token;			/* of Authenticate, NULL = none */
	bool		authenticating; /* another one is being asked for */
	Call	   *unsent;			/* calls that wait for it, or were not taken */
	int			in_flight;
	uint32_t	connection;		/* number of the latest one */
	bool		only_address;	/* zklock.hosts stands for no other address */
	bool		served;			/* the cluster has answered on this connection */
	ZklCauses	causes;			/* of this outage, in the log */

	/* auth.c */
	uint32_t	logins;			/* that were answered with a token, or with
								 * "none is needed" */
	ZklTime		login_sent;
	ZklTime		login_answered;
	char		user[ZKL_CREDENTIALS_SIZE]; /* of the latest login */

	/* choice.c */
	Chooser		chooser;
	uint64_t	member_cluster; /* of the connection's member; 0 = not asked,
								 * or no answer yet */

	/* watch_stream.c */
	ZklTime		watch_heard_at; /* the stream's latest message, or its start */
	ZklTime		watch_probed_at;	/* 0 = no probe is unanswered */
	int			watch_failures; /* since etcd last created a watch */
	ZklTime		watch_poll_at;	/* waiters check their queues then, if watches
								 * fail */
	ZklCauses	watch_causes;

	/* session.c */
	int64_t		session;		/* names keys */
	bool		began;			/* BEGAN was told */
	ZklEtcdLease lease;
	int64_t		next_lease;		/* id for the next one that is granted; 0 =
								 * not drawn yet */
	ZklEtcdLeaseKey *keys;		/* the lease's view of each place */
	uint32_t	fenced;			/* lease.bumped, as slots were told */
	bool		mark_wanted;	/* at once, or */
	ZklTime		mark_at;		/* not before this, since etcd did not tell */
	ZklTime		told_deadline;	/* by the latest ACKNOWLEDGED, or an earlier
								 * worker */
	uint32_t	revoking[2];	/* connection that was asked to revoke an old
								 * lease */
	ZklTime		next_slew;
	ZklTime		nospace_deadline;	/* a told_deadline that NOSPACE keeps from
									 * moving; 0 = none */
	bool		resumed;		/* connected again, and the log does not say
								 * so yet */
	ZklTime		failure_at;		/* the next failed heartbeat counts from then
								 * on */

	/* namesakes.c */
	int64_t		suspected;		/* a session whose member has our name; 0 =
								 * none */
	ZklTime		suspected_since;
	uint64_t	suspected_term; /* of the leader, then */

	/* status.c */
	ZklTime		next_status;
	uint32_t	status_connection;	/* the latest one that was asked on */
	bool		full;			/* there is an alarm: NOSPACE */
	char		version[ZKL_VERSION_SIZE];	/* that was logged */
	int64_t		quota;			/* of the database: what members from 3.6 on
								 * say, else etcd's default */
	uint32_t	size_logged;	/* the connection when it was */
	int64_t		history_revision;	/* the newest one at that time; 0 = none */
	ZklTime		history_since;
	ZklTime		history_silent_until;
	bool		status_denied;	/* the latest Status was for root only */
	ZklTime		role_check_at;	/* the role is checked no earlier */
	bool		role_limited;	/* the user is known not to be root */
	bool		keys_logged;	/* the log says that there are too many keys */

	/* for health() */
	ZklTime		heartbeat_sent;
	ZklTime		heartbeat_took;
	uint64_t	heartbeats;
	uint64_t	heartbeat_failures;
	uint64_t	connects;
	uint64_t	requests;
	uint64_t	lease_replacements;
	int64_t		counted_lease;	/* of the session, up to now; 0 = none */

	/* contenders.c */
	Slot	   *slots;
	int			nactive;
	Place	   *places;
	int		   *free_places;	/* the lowest is last */
	int			nfree_places;
	int		   *latest;			/* the slot whose key was made last, of the
								 * locks whose names come here; -1 = none */

	/* writes.c */
	int			nputs;			/* transactions with the fence, under way */
	int		   *nmade;			/* keys that they make, of the locks whose
								 * names come here */
	int			ndeletions;		/* those without, under way */
	Call	   *writes;			/* both */
	int			batch_max;		/* smaller, if this connection's member said
								 * so */
	bool		limit_logged;	/* see etcd_log_limit() */
	int			nlooks;			/* calls under way */
	int		   *todo;			/* slots that may want something */
	int			ntodo;
	int		   *backlog;		/* ring of deletions that wait outside "todo" */
	int			backlog_first;
	int			nbacklog;
	ZklTime		next_todo;		/* the first that is to be tried again */

	ZklTime		next_watch;		/* who has had a key for a while is watched */

	/* orphans.c */
	Sweep		sweep;

	/* watches.c */
	int64_t		watch_serial;

	/* questions.c */
	Asked		asked[ZKL_ASKERS];

	/* beside.c */
	int64_t		beside_told[BESIDE_TOLD];	/* create_revisions of keys that
											 * were logged */
	unsigned int beside_next;	/* the oldest of them */

	/* cluster.c */
	ZklTime		next_tick;
	uint32_t	ticks;
};

/* There is no going on: the worker ends. */
__attribute__((noreturn))
static inline void
etcd_fail(const Etcd *etcd, const char *message)
{
	etcd->target.host->fail(message);
	abort();
}

/*
 * Was the call refused, so that it will not be executed later? It was not executed earlier either,
 * except that a write may have been if the outcome is ZKL_ETCD_NOSPACE.
 */
static inline bool
etcd_was_refused(const Answer *answer)
{
	return answer->outcome != ZKL_ETCD_DONE && answer->outcome != ZKL_ETCD_UNKNOWN;
}

/* cluster.c */
extern ZklEvent *etcd_event(Etcd *etcd, ZklEventKind kind);
extern ZklEvent *etcd_slot_event(Etcd *etcd, ZklEventKind kind, int slot);
extern void etcd_trouble(Etcd *etcd, ZklTrouble cause, const char *text);
extern void etcd_trouble_for(Etcd *etcd, ZklTrouble cause, const char *text, ZklTime duration);
extern void etcd_log(Etcd *etcd, const char *detail, const char *format, ...)
			__attribute__((format(printf, 3, 4)));
extern void *etcd_alloc(Etcd *etcd, size_t size);

/* members.c */
extern int	etcd_epoll(void);
extern void etcd_connection_advance(Etcd *etcd, ZklTime now);
extern ZklTime etcd_connection_next(const Etcd *etcd, ZklTime now);
extern void etcd_connection_flush(Etcd *etcd);
extern void etcd_receive(Etcd *etcd);
extern void etcd_next_member(Etcd *etcd, const char *why, ZklTime now);
extern Call *etcd_call_new(Etcd *etcd, Answered answered);
extern void etcd_call_free(Call *call);
extern void etcd_call(Etcd *etcd, Call *call, const char *method, const ProtobufCMessage * request,
					  ZklTime now);
extern void etcd_call_txn(Etcd *etcd, Call *call, const EtcdTxn *txn, ZklTime now);
extern void etcd_say_refused(Etcd *etcd, const Answer *what);
extern ZklEtcdChannel *etcd_open_channel(Etcd *etcd, int member, const char *address, char *error,
										 size_t size);
extern void etcd_member_name(const Etcd *etcd, int member, char *name, size_t size);
extern void etcd_look_up_members(Etcd *etcd, ZklTime now);
extern void etcd_member_addresses(Etcd *etcd, int member, ZklTime now, ZklResolved *resolved);
extern void etcd_logged_in(Etcd *etcd, ZklTime now);

/* auth.c */
extern void etcd_login(Etcd *etcd, ZklTime now);
extern bool etcd_login_may_help(Etcd *etcd, const Call *call, const Answer *answer);
extern ZklTime etcd_login_until(const Etcd *etcd);

/* choice.c */
extern void etcd_choice_attach(Etcd *etcd);
extern void etcd_choice_advance(Etcd *etcd, ZklTime now);
extern ZklTime etcd_choice_next(const Etcd *etcd, ZklTime now);
extern Verdict etcd_choice_verdict(Etcd *etcd);
extern void etcd_survey_want(Etcd *etcd, SurveyReason reason);
extern bool etcd_survey_is_pending(const Etcd *etcd);
extern void etcd_survey_identified(Etcd *etcd, uint64_t cluster, ZklTime now);
extern void etcd_survey_skip(Etcd *etcd);

/* watch_stream.c */
extern void etcd_watch_stream_advance(Etcd *etcd, ZklTime now);
extern ZklTime etcd_watch_stream_next(const Etcd *etcd);
extern void etcd_watch_stream_receive(Etcd *etcd, ZklTime now);
extern void etcd_watch_stream_close(Etcd *etcd);
extern void etcd_watch_stream_send(Etcd *etcd, const uint8_t *bytes, size_t len);

/* session.c */
extern void etcd_session_attach(Etcd *etcd, ZklTime now, bool *goes_on);
extern void etcd_session_connected(Etcd *etcd);
extern void etcd_session_disconnected(Etcd *etcd, ZklTime now);
extern void etcd_session_advance(Etcd *etcd, ZklTime now);
extern void etcd_session_close(Etcd *etcd);
extern void etcd_session_found(Etcd *etcd, int place, int64_t created, int64_t modified,
							   int64_t lease);
extern void etcd_fence(Etcd *etcd, EtcdTxn *txn);
extern const char *etcd_expiry_cause(const Etcd *etcd, ZklTime now);

/* contenders.c */
extern void etcd_contenders_init(Etcd *etcd);
extern void etcd_want(Etcd *etcd, const ZklWant *want);
extern void etcd_let_go(Etcd *etcd, int slot);
extern void etcd_give_up(Etcd *etcd, int slot);
extern void etcd_tell(Etcd *etcd, int slot);
extern void etcd_contenders_fenced(Etcd *etcd);
extern void etcd_contenders_connected(Etcd *etcd);
extern void etcd_contenders_settle(Etcd *etcd);
extern void etcd_contenders_tick(Etcd *etcd);
extern void etcd_contenders_watch_old(Etcd *etcd, ZklTime now);
extern void etcd_contenders_session_over(Etcd *etcd);
extern void etcd_has_key(Etcd *etcd, int slot, ZklTime now);
extern void etcd_key_vanished(Etcd *etcd, int place);
extern int	etcd_lock_at(const Etcd *etcd, unsigned int lock);
extern bool etcd_shows_ahead(const Etcd *etcd, int slot);
extern void etcd_has_joined(Etcd *etcd, int slot);
extern void etcd_has_looked(Etcd *etcd, int slot);
extern void etcd_wake_behind(Etcd *etcd, int place);
extern void etcd_prefix(const Etcd *etcd, const char *name, char buf[KEY_SIZE]);
extern void etcd_key(const Etcd *etcd, int slot, char buf[KEY_SIZE]);
extern void etcd_place_key(const Etcd *etcd, int place, char buf[KEY_SIZE]);
extern void etcd_take_place(Etcd *etcd, int slot);
extern int64_t etcd_session_of(const char *contender, int *place);
extern int	etcd_place_of(const Etcd *etcd, const char *contender);
extern const Slot *etcd_user_of(const Etcd *etcd, int place);

/* writes.c */
extern void etcd_put_data(Etcd *etcd, EtcdPut *put, const ZklNodeData *data);
extern void etcd_todo_add(Etcd *etcd, int slot);
extern void etcd_writes_advance(Etcd *etcd, ZklTime now);
extern void etcd_log_limit(Etcd *etcd, const Answer *answer);
extern bool etcd_shrink_batches(Etcd *etcd, const Answer *answer, int nitems);

/*
 * Until when does the member have time to answer what was written? What it forwards to a leader that
 * has just died is lost, which it says after seven seconds. So there is less time when there is another
 * leader. INT64_MAX: nothing is under way.
 */
extern ZklTime etcd_writes_until(const Etcd *etcd);

/* orphans.c */
extern void etcd_sweep_if_due(Etcd *etcd, ZklTime now);

/* watches.c */
extern void etcd_watches_connected(Etcd *etcd);
extern void etcd_watches_disconnected(Etcd *etcd);
extern void etcd_watches_message(Etcd *etcd, const uint8_t *bytes, size_t len);
extern void etcd_watch(Etcd *etcd, int slot, Role role, const char *node, int64_t from, bool puts);
extern void etcd_unwatch(Etcd *etcd, int slot, Role role);
extern void etcd_watches_probe(Etcd *etcd);
extern void etcd_watches_poll(Etcd *etcd);

/* questions.c */
extern void etcd_ask(Etcd *etcd, const ZklQuestion *question);
extern void etcd_withdraw(Etcd *etcd, int place);
extern void etcd_questions_send(Etcd *etcd, ZklTime now);
extern ZklTime etcd_questions_next(const Etcd *etcd, ZklTime now);
extern void etcd_questions_disconnected(Etcd *etcd);
extern void etcd_holder_send(Etcd *etcd, int slot, ZklTime now);
extern void etcd_holder_forget(Slot *slot);
extern Asked *etcd_asked_of(Etcd *etcd, const Call *call, const Answer *answer, ZklTime now);
extern const EtcdTxnResponse *etcd_asked_txn(Etcd *etcd, Call *call, const Answer *answer);
extern void etcd_asked_answer(Etcd *etcd, int place, ZklAnswer *rows, ZklAnswerResult result,
							  const char *text);

/* notes.c */
extern void etcd_note_send(Etcd *etcd, int place, ZklTime now);

/* listing.c */
extern void etcd_listing_send(Etcd *etcd, int place, ZklTime now);

/* beside.c */
extern void etcd_beside_ask(Etcd *etcd, EtcdTxn *txn, const char *name);
extern void etcd_beside_tell(Etcd *etcd, const EtcdTxnResponse *txn, size_t part, const char *name);

/* namesakes.c */
extern void etcd_namesakes_read(Etcd *etcd, EtcdTxn *txn);
extern void etcd_namesakes_seen(Etcd *etcd, const EtcdRangeResponse *range, uint64_t term, ZklTime now);

/* status.c */
extern void etcd_status_if_due(Etcd *etcd, ZklTime now);

#endif							/* ZKL_ETCD_INTERNAL_H */
