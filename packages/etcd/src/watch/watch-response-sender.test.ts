import { expect, test } from 'vitest'
import type { WatchResponse } from '../messages.js'
import { WatchResponseSender } from './watch-response-sender.js'

const settle = () => new Promise(setImmediate)

/** Its sink is full after every message. */
function narrowSender() {
  const sent: WatchResponse[] = []
  const sender = new WatchResponseSender({ send: (response) => sent.push(response) < 0, fail() {} })
  sender.send(1n, 10)
  return { sender, sent }
}

test('a message without fields reports progress', () => {
  expect(narrowSender().sent).toMatchObject([
    { header: { revision: 10 }, watchId: 1n, events: [], created: false, canceled: false },
  ])
})

test('each drain of a full sink lets the next task run, in order', async () => {
  const { sender, sent } = narrowSender()
  for (const id of [2n, 3n]) void sender.inTurn(async () => sender.send(id, 10))
  for (const expected of [[1n], [1n, 2n], [1n, 2n, 3n]]) {
    await settle()
    expect(sent.map(({ watchId }) => watchId)).toEqual(expected)
    expect(sender.isReady).toBe(false)
    sender.onDrain()
  }
  expect(sender.isReady).toBe(true)
})

test('closing releases the waiting tasks, and drops their messages', async () => {
  const { sender, sent } = narrowSender()
  const tasks = Array.from({ length: 20 }, () => sender.inTurn(async () => sender.send(2n, 10)))
  sender.close()
  await Promise.all(tasks)
  expect(sent).toHaveLength(1)
})

test('eight tasks run at once, and a failed one frees its turn', async () => {
  const sender = new WatchResponseSender({ send: () => true, fail() {} })
  const running: (() => void)[] = []
  for (let i = 0; i < 20; i++) sender.inTurn(() => new Promise((_, reject) => running.push(reject))).catch(() => {})
  await settle()
  expect([running.length, sender.isReady]).toEqual([8, false])
  running[0]!()
  await settle()
  expect(running).toHaveLength(9)
})
