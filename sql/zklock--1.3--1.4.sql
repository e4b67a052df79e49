/* zklock: the update from 1.3 to 1.4. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.4'" to load this file. \quit
