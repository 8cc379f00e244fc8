import { once } from 'node:events'
import { type CordilleraError, connect, open } from 'cordillera'

/** Takes the lock `job` in a directory or a cluster, and tries to write when it is told to. */
const [way, where] = process.argv.slice(2)
const db = way === 'connect' ? connect(where!) : open(where!)
const session = db.session({ ttl: 10_000 })
await session.put('member', 'old')
const lock = await session.lock('job')
const { signal, until, token } = lock
await db.put('report', 'old', { while: lock })
process.send!({ token })

// A session does not keep its process alive, but this listener does.
process.on('message', () => {})
await once(process, 'message')
const codeOf = async (act: () => unknown) => {
  try {
    await act()
    return 'done'
  } catch (error) {
    return (error as CordilleraError).code
  }
}
process.send!({
  // With the number, this process checks nothing, so only the store can refuse the write.
  byNumber: await codeOf(() => db.put('report', 'late', { while: until })),
  byLock: await codeOf(() => db.put('report', 'late', { while: lock })),
  check: await codeOf(() => lock.check()),
  isAborted: signal.aborted,
})
