/** The application. It knows nothing of the simulator. */

/** Has a bug: a process that dies between the two writes loses the money. */
export async function transferWithoutTransaction(db, from, to, amount) {
  const [source, target] = await db.getMany([from, to])
  if (source < amount) return
  await db.put(from, source - amount)
  await db.put(to, target + amount)
}

export function transfer(db, from, to, amount) {
  return db.transaction((tx) => transferWithoutTransaction(tx, from, to, amount))
}
