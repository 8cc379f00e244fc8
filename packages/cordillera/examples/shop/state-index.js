/** An index of the orders by their state, which is added while the shop is open. */

export const indexKey = (id, order) => ['by-state', order.state, id]

/**
 * Indexes the existing orders. Call it only once every running writer maintains the index. If it is
 * interrupted, call it again.
 */
export async function buildIndex(db) {
  for (let cursor = ['order']; ;) {
    const keys = await db.keys({ prefix: ['order'], gt: cursor, limit: 50 }).all()
    if (keys.length === 0) return
    // The transaction reads the orders itself, so it runs again if one of them changes meanwhile.
    await db.transaction(async (tx) => {
      for (const [i, order] of (await tx.getMany(keys)).entries())
        if (order) await tx.put(indexKey(keys[i][1], order), '')
    })
    cursor = keys.at(-1) // it may skip new orders, but their writers have indexed them
  }
}

/** Lists the index keys that are missing or stale. It reads one snapshot, so writes can go on. */
export async function checkIndex(db) {
  await using snapshot = db.snapshot()
  const missing = []
  const stale = []
  for await (const [[, id], order] of db.iterator({ prefix: ['order'], snapshot })) {
    const key = indexKey(id, order)
    if (!(await db.has(key, { snapshot }))) missing.push(key)
  }
  for await (const key of db.keys({ prefix: ['by-state'], snapshot })) {
    const [, state, id] = key
    if ((await db.get(['order', id], { snapshot }))?.state !== state) stale.push(key)
  }
  return { missing, stale }
}
