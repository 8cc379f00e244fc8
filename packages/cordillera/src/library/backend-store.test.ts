import { expect, it } from 'vitest'
import { NodeStore } from './backend-store.js'
import { OperationWindow } from './operation-window.js'
import type { EmbeddedNode } from './standalone-node.js'

it('writes what a value was when it was put, though it waits for its turn and the memory is used again', () => {
  const written: string[] = []
  const answers: (() => void)[] = []
  const put = (_key: string, value: Uint8Array, _deadlineMs: number, done: () => void): void => {
    written.push(Buffer.from(value).toString())
    answers.push(done)
  }
  const window = new OperationWindow({ operationsMax: 1, bytesMax: 100, onBusy: () => {}, onIdle: () => {} })
  const embedded = { node: { router: { put } }, clock: { now: () => 0 }, window } as unknown as EmbeddedNode
  const store = new NodeStore(embedded, async () => {})
  const value = Buffer.alloc(1)
  for (const letter of 'abc') {
    value.write(letter)
    store.put(letter, value, () => {})
  }
  value.write('-')
  for (let i = 0; i < 3; i++) answers[i]!()
  expect(written).toEqual(['a', 'b', 'c'])
})
