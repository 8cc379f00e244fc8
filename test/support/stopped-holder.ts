import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import type { Cordillera } from 'cordillera'
import { expect } from 'vitest'
import { eventually } from './eventually.ts'
import { afterTest } from './scratch.ts'

/** Stops a holder with SIGSTOP until `db` has its lock, and for at least `stoppedMs`. */
export async function outliveStoppedHolder(db: Cordillera, args: [way: string, where: string], stoppedMs = 0) {
  afterTest(() => db.close())
  await db.open()
  const holder = fork(new URL('lock-holder.ts', import.meta.url), args, { execArgv: [] })
  afterTest(() => void holder.kill('SIGKILL'))
  const [{ token }] = await once(holder, 'message')
  holder.kill('SIGSTOP')
  const [lock] = await Promise.all([db.session().lock('job'), pause(stoppedMs)])
  expect([lock.token > token, await db.get('report')]).toEqual([true, 'old'])
  await eventually('the key of the stopped session ends', async () => !(await db.has('member')))
  await db.put('report', 'new', { while: lock })

  holder.send('write')
  holder.kill('SIGCONT')
  const [outcomes] = await once(holder, 'message')
  expect(outcomes).toEqual({ byNumber: 'LOCK_LOST', byLock: 'LOCK_LOST', check: 'LOCK_LOST', isAborted: true })
  expect(await db.get('report')).toBe('new')
  await eventually('the session puts its key again', () => db.has('member'))
}
