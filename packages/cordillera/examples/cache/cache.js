/**
 * Keeps recently read values in memory. A watch drops each one when any process changes it, so the
 * cache lags only by the time that an event takes. During an outage, it keeps its last values.
 *
 * If all entries fit in memory, use `db.mirror()` instead.
 */
export async function openCache(db, entriesMax = 10_000) {
  // The map holds promises, so a change also drops a read that is still under way.
  const reads = new Map()
  const watch = db.watch({ values: false })
  let failure

  async function follow() {
    for await (const { events } of watch) {
      for (const { key } of events) reads.delete(key)
    }
    throw new Error('the cache is closed')
  }

  await watch.started // from here on, the watch misses no change
  follow().catch((error) => {
    failure = error
  })

  return {
    async get(key) {
      if (failure) throw failure // without the watch, any value could be outdated
      const read = reads.get(key) ?? db.get(key)
      reads.delete(key)
      reads.set(key, read) // a Map keeps its order, so the least recently used key comes first
      if (reads.size > entriesMax) reads.delete(reads.keys().next().value)
      try {
        return await read
      } catch (error) {
        reads.delete(key)
        throw error
      }
    },
    close: () => watch.close(),
  }
}
