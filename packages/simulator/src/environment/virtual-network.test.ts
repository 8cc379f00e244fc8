import { SeededRandom } from '@cordillera/base'
import { beforeEach, expect, test } from 'vitest'
import { turnsBy, VirtualClock } from './virtual-clock.js'
import { VirtualNetwork, type VirtualSocket } from './virtual-network.js'

let clock: VirtualClock
let network: VirtualNetwork

beforeEach(() => {
  clock = new VirtualClock({ runTurns: turnsBy(setImmediate) })
  const delays = { minMs: 0, maxMs: 0, rareEvery: 1, rareMs: 0 }
  network = new VirtualNetwork({ clock, random: new SeededRandom(1), trace: undefined, delays })
})

async function connect(from: string, to: string) {
  let receiver: VirtualSocket | undefined
  const stop = network.host(to).listen((socket) => {
    receiver = socket
  })
  const sender = network.host(from).dial(to)
  await clock.runUntil(() => receiver !== undefined, 1_000)
  stop()
  const arrivalsMs: number[] = []
  receiver!.onMessage = () => arrivalsMs.push(Math.round(clock.now()))
  return { sender, receiver: receiver!, arrivalsMs }
}

test('a message crosses a narrow link gradually, and later ones wait for it', async () => {
  const { sender, receiver, arrivalsMs } = await connect('a', 'b')
  network.narrow('a', 'b', 1_000)
  sender.send(new Uint8Array(1_000_000))
  sender.send(new Uint8Array(1_000))
  await clock.run(500)
  expect([receiver.bytesRead, arrivalsMs]).toEqual([500_000, []])
  await clock.run(1_000)
  expect(arrivalsMs).toEqual([1_000, 1_001])
})

test('bufferedAmount counts only the messages that do not fit in the send buffer', async () => {
  const { sender } = await connect('a', 'b')
  network.narrow('a', 'b', 1_000, { sendBufferBytes: 100_000 })
  const seen: number[][] = []
  sender.onSent = () => seen.push([clock.now(), sender.bufferedAmount])
  for (let i = 0; i < 3; i++) sender.send(new Uint8Array(80_000))
  expect(sender.bufferedAmount).toBe(160_000)
  await clock.run(1_000)
  expect(seen).toEqual([
    [60, 80_000],
    [140, 0],
  ])
})

test("a host's connections share its bandwidth and its queue", async () => {
  const [toB, toC, toD] = [await connect('a', 'b'), await connect('a', 'c'), await connect('a', 'd')]
  network.narrowHost('a', 1_000, { queueMs: 100 })
  for (const { sender } of [toB, toC]) sender.send(new Uint8Array(1_000_000))
  await clock.run(1_000)
  toD.sender.send(new Uint8Array(1))
  await clock.run(2_000)
  for (const { arrivalsMs } of [toB, toC]) expect(arrivalsMs[0]).toBeGreaterThan(1_850)
  expect(toD.arrivalsMs[0]).toBeGreaterThanOrEqual(1_100)
  expect(toD.arrivalsMs[0]).toBeLessThanOrEqual(1_110)
})

test('a blocked link saves up no bandwidth, and healing frees the waiting bytes', async () => {
  const { sender, receiver, arrivalsMs } = await connect('a', 'b')
  network.narrowHost('b', 1_000)
  network.block('a', 'b')
  sender.send(new Uint8Array(1_000_000))
  await clock.run(5_000)
  network.unblock('a', 'b')
  await clock.run(100)
  expect(receiver.bytesRead).toBe(100_000)
  network.heal()
  await clock.run(100)
  expect(arrivalsMs).toHaveLength(1)
})
