/** An outbox keeps each message until it has been sent, however long its consumer is away. */

/** Stores a message if `tx` commits. Use each id once, so that the receiver can drop repeats. */
export function publish(tx, id, message) {
  return tx.put(['outbox', Date.now(), id], message)
}

/**
 * Sends all messages, roughly in order. A crash before the `del` repeats one, and loses none.
 *
 * Each page begins at the start of the outbox. A cursor would skip messages, because a slow commit
 * can add a key before one that has already been read.
 */
export async function deliver(db, send) {
  for (;;) {
    const page = await db.iterator({ prefix: ['outbox'], limit: 100 }).all()
    if (page.length === 0) return
    for (const [key, message] of page) {
      await send(key.at(-1), message)
      await db.del(key)
    }
  }
}
