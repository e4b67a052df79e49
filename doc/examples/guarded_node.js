// Run work under a lock with node-postgres, and repeat it after a loss. See doc/applications.md.

/**
 * @template T
 * @param {import('pg').Pool} pool
 * @param {(client: import('pg').PoolClient) => Promise<T>} work
 * @param {number} attempts
 * @returns {Promise<T>}
 */
async function runJob(pool, work, attempts = 3) {
  for (let attempt = 1; ; attempt++) {
    const client = await pool.connect();
    let broken = false;
    // A loss can end the connection between two queries. Without a listener, Node.js would exit.
    const onError = () => { broken = true; };
    client.on('error', onError);
    try {
      await client.query('BEGIN');
      await client.query('SELECT zk_xact_lock_acquire($1)', ['billing/nightly']);
      const result = await work(client);
      await client.query('COMMIT');
      return result;
    } catch (error) {
      await client.query('ROLLBACK').catch(onError);
      const lost = error.code === 'ZK001' || broken;
      if (!lost || attempt === attempts) throw error;
    } finally {
      client.release(broken);
      client.off('error', onError);
    }
  }
}

module.exports = runJob;
