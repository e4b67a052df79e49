/* zklock: the update from 1.1 to 1.2. Complain if it is run by psql and not by ALTER EXTENSION. */
\echo Use "ALTER EXTENSION zklock UPDATE TO '1.2'" to load this file. \quit
