// Runs the guarded job of doc/applications.md for 212_application_jobs.pl: node job.js URL.
// The line that starts a job is the value of zklock.idle_loss for it.
// After the statement "time out", each query of that connection has a short query_timeout.
'use strict';

const readline = require('readline');
const { Pool } = require('pg');
const runJob = require('guarded_job');

const pool = new Pool({ connectionString: process.argv[2], max: 1 }).on('error', () => {});
const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();

async function work(client, idleLoss) {
  await client.query(`SET LOCAL zklock.idle_loss = ${idleLoss}`);
  await client.query("INSERT INTO work VALUES ('job')");
  console.log('working');
  const { value: statement } = await lines.next();
  if (statement === 'time out') {
    client.connectionParameters.query_timeout = 200;
    await client.query('SELECT pg_advisory_xact_lock(1)');
  } else if (statement) {
    await client.query(statement);
  }
}

async function main() {
  for await (const line of lines) {
    try {
      await runJob(pool, (client) => work(client, line));
      console.log('done');
    } catch (error) {
      console.log('error', error.code ?? error.message);
    }
  }
}

main();
