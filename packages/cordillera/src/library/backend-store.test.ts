import { expect, it } from 'vitest'
import type { Backend } from './backend.js'
import { BackendStore } from './backend-store.js'
import { OperationWindow } from './operation-window.js'

it('copies the value of a queued put, so that the caller can reuse its buffer', () => {
  const written: string[] = []
  const answers: (() => void)[] = []
  const put = (_key: string, value: Uint8Array, _deadlineMs: number, done: () => void): void => {
    written.push(Buffer.from(value).toString())
    answers.push(done)
  }
  const window = new OperationWindow({ operationsMax: 1, bytesMax: 100, onBusy: () => {}, onIdle: () => {} })
  const backend = {
    node: { router: { put } },
    clock: { now: () => 0 },
    window,
    failure: () => undefined,
  } as unknown as Backend
  const store = new BackendStore(backend, async () => {})
  const value = Buffer.alloc(1)
  for (const letter of 'abc') {
    value.write(letter)
    store.put(letter, value, () => {})
  }
  value.write('-')
  for (let i = 0; i < 3; i++) answers[i]!()
  expect(written).toEqual(['a', 'b', 'c'])
})
