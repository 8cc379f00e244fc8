import {
  Cancellation,
  type CordilleraError,
  Deferred,
  LocalProtocolVersion,
  PROTOCOL_REHEARSAL as NEXT,
  needProtocol,
} from '@cordillera/base'
import { decodeWriteBlock, WRITE_SINCE, WriteBlockBuilder } from '@cordillera/ranges'
import type { WriteRequest } from '@cordillera/rpc'
import { expect, onTestFinished, test, vi } from 'vitest'
import { keysOf, range, setUp } from '../testing/recorded-calls.js'

const PENDING = { code: 'UPGRADE_PENDING' }
const value = Buffer.from('v')

/** Plays a release that has introduced `touch`, and `ttlMs` for puts. */
function setUpNext(seekProtocol?: () => Promise<void>) {
  for (const [since, name] of [
    [WRITE_SINCE.steps.touch, 'step'],
    [WRITE_SINCE.guard, 'ttlMs'],
  ] as const) {
    const before = { ...since }
    Object.assign(since, { [name]: NEXT })
    onTestFinished(() => void Object.assign(since, before))
  }
  const protocol = new LocalProtocolVersion({ name: 'next', newest: NEXT })
  const halves = [range({ rangeId: 5, end: 'm' }), range({ rangeId: 6, start: 'm' })]
  const s = setUp({}, halves, { protocol, seekProtocol })
  const errors: (CordilleraError | undefined)[] = []
  const touch = (cancellation?: Cancellation): void =>
    s.router.modify('t', { step: 'touch', ttlMs: 1 }, s.clock.now() + 100, (e) => errors.push(e), { cancellation })
  return { ...s, protocol, errors, touch }
}

test('a write that needs a later protocol is refused alone, and nothing of it is sent', async () => {
  const s = setUpNext()
  const guard = { ttlMs: 1 }
  s.put('a')
  s.touch()
  s.router.put('b', value, 100, (error) => s.errors.push(error), { guard })
  expect(s.errors).toMatchObject([PENDING, PENDING])
  const mutations = [
    { kind: 'put', key: 'c', value },
    { kind: 'put', key: 'z', value, guard },
  ] as const
  await expect(s.router.transactions.write(mutations, 100)).rejects.toMatchObject(PENDING)
  const step = await s.router.transactions.stepSender.send('c', { step: 'group', mutations }, 100)
  expect(step).toMatchObject({ kind: 'refused', error: PENDING })
  s.clock.turn()
  expect(s.calls.sent.map(({ request }) => keysOf(request))).toEqual([['a']])
  s.calls.last.reply({ kind: 'written', outcomes: [7] })
  expect(s.router.stats.operationsWaiting).toBe(0)

  // The refused step must not keep ranges from dropping their outcomes.
  s.put('d')
  s.clock.turn()
  const { lowestOutstanding, commands } = decodeWriteBlock((s.calls.last.request as WriteRequest).block)
  expect(lowestOutstanding).toBe(commands[0]!.sequence)
})

test('a write that waits for the protocol ends at an abort, its deadline or a close, and stays unsent', async () => {
  const sought = new Deferred()
  const s = setUpNext(() => sought.promise)
  const cancellation = new Cancellation()
  s.touch(cancellation)
  s.touch()
  cancellation.abort(() => new Error('aborted'))
  expect(s.errors).toHaveLength(1)
  s.clock.advance(100)
  s.touch()
  s.router.close()
  await s.protocol.raise(NEXT)
  sought.resolve()
  await sought.promise
  s.clock.turn()
  expect(s.errors).toMatchObject([{ code: 'UNAVAILABLE' }, { code: 'UNAVAILABLE' }, { code: 'CLOSED' }])
  expect([s.calls.sent, s.router.stats.operationsWaiting]).toEqual([[], 0])
})

test('later writes wait for a gated one, and go on in their order if it is refused', async () => {
  const sought = new Deferred()
  const s = setUpNext(() => sought.promise)
  s.touch()
  s.put('u')
  void s.router.transactions.write([{ kind: 'delete', key: 'v' }], s.clock.now() + 100)
  s.put('w')
  s.clock.turn()
  expect(s.calls.sent).toEqual([])
  sought.resolve()
  await sought.promise
  s.clock.turn()
  expect(s.errors).toMatchObject([PENDING])
  expect(keysOf(s.calls.last.request)).toEqual(['u', 'v', 'w'])
})

test.each([[[]], [['a', 'b']]])("an encoder's gate fails only its own write, beside the puts %j", (keys: string[]) => {
  const transact = vi.spyOn(WriteBlockBuilder.prototype, 'transact').mockImplementation(() => {
    needProtocol(1, NEXT, 'it')
    throw new Error('The gate was open.')
  })
  onTestFinished(() => transact.mockRestore())
  const s = setUp()
  const errors: unknown[] = []
  s.router.modify('n', { step: 'add', by: 1 }, s.clock.now() + 100, (error) => errors.push(error))
  for (const key of keys) s.put(key)
  s.clock.turn()
  expect(errors).toMatchObject([PENDING])
  expect(s.calls.sent.flatMap(({ request }) => keysOf(request))).toEqual(keys)
  expect(s.router.stats.operationsWaiting).toBe(keys.length)
})
