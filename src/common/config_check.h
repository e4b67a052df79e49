/*-------------------------------------------------------------------------
 *
 * config_check.h
 *	  Find the zklock settings in the configuration that PostgreSQL refuses.
 *
 * PostgreSQL answers an invalid value or an unknown name of an extension's setting with a
 * warning, and uses the default. For zklock the default may be another coordinator or another
 * tree, where the server would grant locks that other servers hold.
 *
 * An assignment is the name and value that a start of the server would use for one setting:
 * that of the command line, or else the last one in the configuration files. The checks append
 * sentences to "problems". These are shown to ordinary users and contain no secret.
 *
 * Copyright (c) 2026, zklock developers
 *
 *-------------------------------------------------------------------------
 */
#ifndef ZKL_CONFIG_CHECK_H
#define ZKL_CONFIG_CHECK_H

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

/* The assignments of this start. Call once, before the settings are defined. */
extern List *zkl_config_at_start(void);

/* The assignments of the next start. Returns false if the files cannot be parsed. */
extern bool zkl_config_at_next_start(List **assignments);

/* Describe each unknown name, near miss and invalid value. The settings must be defined. */
extern void zkl_config_check(List *assignments, StringInfo problems);

/* Do the files have a zklock.* name that is not defined, or a near miss that selects a default? */
extern bool zkl_config_has_unknown_name(void);

/* Describe each setting that differs in this process from these assignments, which are valid. */
extern void zkl_config_check_in_effect(List *assignments, StringInfo problems);

/* Log a warning, once, for each value in effect that is valid but probably a mistake. */
extern void zkl_config_warn_about_suspicious(void);

#endif							/* ZKL_CONFIG_CHECK_H */
