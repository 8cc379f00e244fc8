import { CordilleraError, type ErrorCode } from '@cordillera/base'
import { expect, it } from 'vitest'
import { runTransaction, type TransactionHost } from './run-transaction.js'

/** Fails one commit with each of the given codes, and accepts the rest. */
class FakeTransactionHost implements TransactionHost {
  opened = 0
  closed = 0
  commits = 0
  waits = 0
  readonly #codes: ErrorCode[]

  constructor(...codes: ErrorCode[]) {
    this.#codes = codes
  }

  readonly get = async () => undefined
  readonly scan = async () => ({ entries: [], more: false })

  async openSnapshot() {
    return { version: 10 * ++this.opened, close: () => this.closed++ }
  }

  async commit() {
    this.commits++
    const code = this.#codes.shift()
    if (code !== undefined) throw new CordilleraError(code)
    return 99
  }

  async backOff() {
    return ++this.waits < 4
  }

  now() {
    return 0
  }
}

const run = (host: FakeTransactionHost, act: () => void = () => {}) =>
  runTransaction(host, 'snapshot', async (view) => {
    view.write('a', new Uint8Array(1))
    act()
    return view.at
  })

it('retries on a new snapshot after a conflict or an expired snapshot', async () => {
  const host = new FakeTransactionHost('TRANSACTION_CONFLICT', 'SNAPSHOT_EXPIRED')
  expect(await run(host)).toBe(30)
  expect(host).toMatchObject({ opened: 3, closed: 3, commits: 3, waits: 2 })
})

it('stops retrying when the host gives up', async () => {
  const host = new FakeTransactionHost(...Array.from({ length: 9 }, () => 'TRANSACTION_CONFLICT' as const))
  await expect(run(host)).rejects.toMatchObject({ code: 'TRANSACTION_CONFLICT', retry: 'same-node' })
  expect(host).toMatchObject({ opened: 4, closed: 4 })
})

it('never retries after an unknown outcome', async () => {
  const host = new FakeTransactionHost('OUTCOME_UNKNOWN')
  await expect(run(host)).rejects.toMatchObject({ code: 'OUTCOME_UNKNOWN' })
  expect(host).toMatchObject({ opened: 1, closed: 1, commits: 1 })
})

it('refuses writes after the transaction has ended', async () => {
  const host = new FakeTransactionHost()
  const view = await runTransaction(host, 'snapshot', async (one) => one)
  expect(() => view.write('a', new Uint8Array(1))).toThrow('ended')
})

it('commits nothing after an exception or without writes', async () => {
  const host = new FakeTransactionHost()
  const failure = new Error('no')
  const failing = run(host, () => {
    throw failure
  })
  await expect(failing).rejects.toBe(failure)
  expect(await runTransaction(host, 'serializable', async (view) => (await view.get('a')) ?? 'nothing')).toBe('nothing')
  expect(host).toMatchObject({ opened: 2, closed: 2, commits: 0 })
})
