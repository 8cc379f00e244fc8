/**
 * A stock that never oversells. A `reserved` order becomes `paid` and then `shipped`, or `expired`.
 * All files of the shop take a database with the encodings `tuple` and `json`.
 */
import { publish } from './outbox.js'
import { indexKey } from './state-index.js'

/**
 * Holds goods until the time `until`. Returns the order, or undefined if too few are left.
 * Repeating an id takes nothing more, so you can call this again after an unknown outcome.
 */
export async function reserve(db, id, { item, count, until }) {
  if (!(count > 0)) throw new RangeError('count must be positive') // or it would raise the stock
  const order = { item, count, until, state: 'reserved' }
  try {
    await db.batch([
      { type: 'add', key: ['stock', item], by: -count, min: 0 },
      { type: 'put', key: ['order', id], value: order, ifVersion: 0 },
      { type: 'put', key: ['due', until, id], value: '' },
      { type: 'put', key: indexKey(id, order), value: '' },
    ])
    return order
  } catch (error) {
    if (!['OUT_OF_BOUNDS', 'VERSION_MISMATCH'].includes(error.code)) throw error
    return db.get(['order', id]) // a repeat gets either code if its first call took the last goods
  }
}

/** Returns false unless the order was reserved, for example because it has expired. */
export const pay = (db, id) => changeState(db, id, 'reserved', 'paid')

export const ship = (db, id) => changeState(db, id, 'paid', 'shipped')

/** Gives back the goods of overdue reservations. Any number of processes may call it at once. */
export async function expireReservations(db, now = Date.now()) {
  for (const [, , id] of await db.keys({ prefix: ['due'], lt: ['due', now] }).all())
    await changeState(db, id, 'reserved', 'expired')
}

/** If a payment and an expiry race, one of them runs again and finds the other's state. */
function changeState(db, id, from, to) {
  return db.transaction(async (tx) => {
    const old = await tx.get(['order', id])
    if (old?.state !== from) return false
    const order = { ...old, state: to }
    await tx.put(['order', id], order)
    await tx.del(indexKey(id, old))
    await tx.put(indexKey(id, order), '')
    if (from === 'reserved') await tx.del(['due', old.until, id])
    if (to === 'expired') await tx.add(['stock', old.item], old.count)
    await publish(tx, `${id} ${to}`, order)
    return true
  })
}
