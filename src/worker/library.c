/*-------------------------------------------------------------------------
 *
 * library.c
 *	  The library that the coordinator is in: loaded by the worker alone.
 *
 * Each implementation is a library of its own, since it brings a client library along that
 * backends have no use for, and that who uses the other one need not have. It may be
 * missing, lack its client library, or have been replaced by one for another zklock.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <unistd.h>

#include "fmgr.h"
#include "miscadmin.h"
#include "utils/memutils.h"

#include "common/compat.h"
#include "common/settings.h"
#include "common/try.h"
#include "worker/internal.h"

static const char *const names[ZKL_COORDINATOR_KINDS] = {
	[ZKL_COORDINATOR_ZOOKEEPER] = "zookeeper",
	[ZKL_COORDINATOR_ETCD] = "etcd"
};

typedef struct Load
{
	const char *path;
	const ZklLibrary *library;
} Load;

static void
load_library(void *arg)
{
	Load	   *load = arg;

	load->library = ((ZklLibraryFunction) load_external_function(load->path, ZKL_LIBRARY_FUNCTION, true, NULL)) ();
}

/* What the library shows; NULL, and why not. */
static const ZklLibrary *
find_library(const char *path, ErrorData **error)
{
	Load		load = {path, NULL};

	*error = zkl_try(load_library, &load) ? NULL : CopyErrorData();
	if (*error != NULL)
		FlushErrorState();
	return load.library;
}

/* Is it for this zklock? */
static bool
fits(const ZklLibrary *library)
{
	static const ZklLibrary ours = {ZKL_LIBRARY_NUMBER, ZKL_LIBRARY_SIZES, NULL};
	int			nslots = zkl_shared->nentries;

	return library->number == ours.number &&
		memcmp(library->sizes, ours.sizes, sizeof(ours.sizes)) == 0 &&
		library->ops->memory_size(nslots) <= zkl_memory_allotted(zkl_coordinator_kind(), nslots);
}

static bool
is_installed(ZklCoordinatorKind kind)
{
	char		path[MAXPGPATH + 32];

	snprintf(path, sizeof(path), "%s/zklock_%s%s", pkglib_path, names[kind], DLSUFFIX);
	return access(path, F_OK) == 0;
}

/* If only the other coordinator's library is installed, report the zklock.hosts for that one. */
static bool
suggest_other_coordinator(ZklCoordinatorKind kind)
{
	bool		to_etcd = kind != ZKL_COORDINATOR_ETCD;
	ZklCoordinatorKind other = to_etcd ? ZKL_COORDINATOR_ETCD : ZKL_COORDINATOR_ZOOKEEPER;
	ZklScheme	plain = to_etcd ? ZKL_SCHEME_ETCD : ZKL_SCHEME_ZOOKEEPER;
	ZklScheme	with_tls = to_etcd ? ZKL_SCHEME_ETCDS : ZKL_SCHEME_ZOOKEEPERS;
	char		hosts[1024];
	char	   *text;

	if (is_installed(kind) || !is_installed(other))
		return false;
	zkl_hosts_rewrite(zkl_hosts, zkl_hosts_use_tls(zkl_hosts) ? with_tls : plain, hosts, sizeof(hosts));
	if (!zkl_hosts_are_set)
		strlcpy(hosts, "etcd://HOST:2379", sizeof(hosts));
	text = psprintf("only zklock_%s is installed: install postgresql-%s-zklock-%s, or restart with zklock.hosts = '%s'",
					names[other], PG_MAJORVERSION, names[kind], hosts);
	zkl_trouble_write(ZKL_TROUBLE_LIBRARY, text);
	ereport(LOG, (errmsg("zklock: %s", text)));
	pfree(text);
	return true;
}

const ZklCoordinatorOps *
zkl_library_load(ZklCoordinatorKind kind, bool *for_good)
{
	const char *name = names[kind];
	char	   *path = psprintf("$libdir/zklock_%s", name);
	ErrorData  *error;
	const ZklLibrary *library = find_library(path, &error);

	pfree(path);
	*for_good = library != NULL;
	if (library != NULL && fits(library))
	{
		zkl_trouble_write(ZKL_TROUBLE_LIBRARY, "");
		return library->ops;
	}
	if (library != NULL)
	{
		zkl_trouble_write(ZKL_TROUBLE_LIBRARY, "zklock was upgraded since the server started: restart it");
		ereport(LOG,
				(errmsg("zklock: library \"zklock_%s\" does not match the version of zklock that the server has loaded", name),
				 errhint("Restart the server to complete the upgrade of zklock.")));
		return NULL;
	}
	if (suggest_other_coordinator(kind))
	{
		FreeErrorData(error);
		return NULL;
	}
	zkl_trouble_write(ZKL_TROUBLE_LIBRARY,
					  psprintf("library zklock_%s cannot be loaded: is the package postgresql-%s-zklock-%s installed?",
							   name, PG_MAJORVERSION, name));
	ereport(LOG,
			(errmsg("zklock: cannot connect to %s without the library \"zklock_%s\"", zkl_coordinator_name(), name),
			 errdetail("%s.", error->message),
			 errhint("Install the package postgresql-%s-zklock-%s, or build zklock with its client library. The worker tries again.",
					 PG_MAJORVERSION, name)));
	FreeErrorData(error);
	return NULL;
}
