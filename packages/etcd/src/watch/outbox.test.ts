import { expect, test } from 'vitest'
import type { WatchResponse } from '../messages.js'
import { Outbox } from './outbox.js'

const settle = () => new Promise(setImmediate)

/** Its sink is full after every message. */
function narrowOutbox() {
  const sent: WatchResponse[] = []
  const outbox = new Outbox({ send: (response) => sent.push(response) < 0, fail() {} })
  outbox.send(1n, 10)
  return { outbox, sent }
}

test('a message without fields reports progress', () => {
  expect(narrowOutbox().sent).toMatchObject([
    { header: { revision: 10 }, watchId: 1n, events: [], created: false, canceled: false },
  ])
})

test('each drain of a full sink lets the next task run, in order', async () => {
  const { outbox, sent } = narrowOutbox()
  for (const id of [2n, 3n]) void outbox.inTurn(async () => outbox.send(id, 10))
  for (const expected of [[1n], [1n, 2n], [1n, 2n, 3n]]) {
    await settle()
    expect(sent.map(({ watchId }) => watchId)).toEqual(expected)
    expect(outbox.isReady).toBe(false)
    outbox.onDrain()
  }
  expect(outbox.isReady).toBe(true)
})

test('closing releases the waiting tasks, and drops their messages', async () => {
  const { outbox, sent } = narrowOutbox()
  const tasks = Array.from({ length: 20 }, () => outbox.inTurn(async () => outbox.send(2n, 10)))
  outbox.close()
  await Promise.all(tasks)
  expect(sent).toHaveLength(1)
})

test('eight tasks run at once, and a failed one frees its turn', async () => {
  const outbox = new Outbox({ send: () => true, fail() {} })
  const running: (() => void)[] = []
  for (let i = 0; i < 20; i++) outbox.inTurn(() => new Promise((_, reject) => running.push(reject))).catch(() => {})
  await settle()
  expect([running.length, outbox.isReady]).toEqual([8, false])
  running[0]!()
  await settle()
  expect(running).toHaveLength(9)
})
