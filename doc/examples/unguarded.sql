-- unguarded.sql - list the partitions and children that lack their parent's guard.

SELECT i.inhrelid::regclass AS unguarded, t.tgrelid::regclass AS guarded, t.tgname
FROM pg_trigger t
	JOIN pg_proc p ON p.oid = t.tgfoid AND p.proname = 'zk_fence_guard'
	JOIN pg_inherits i ON i.inhparent = t.tgrelid
WHERE NOT EXISTS (SELECT FROM pg_trigger o WHERE o.tgrelid = i.inhrelid AND o.tgfoid = t.tgfoid
	AND o.tgargs = t.tgargs AND o.tgtype & 60 = t.tgtype & 60);
