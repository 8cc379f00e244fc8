import { expect, test } from 'vitest'
import type { Host, Message } from './host.js'
import { SimulatedWorld, SYNC_MS } from './simulated-world.js'

test('a crash loses the unsynced records, and the replies that waited for them', async () => {
  const received: string[] = []
  const world = new SimulatedWorld({ seed: 1, nodes: 2 }, (host: Host<Message, string>) => ({
    host,
    receive: (_from: number, { kind }: Message) => received.push(kind),
    tick() {},
  }))
  const { host } = world.machine(1).program!
  for (const kind of ['synced', 'unsynced']) {
    host.save(kind)
    host.afterSync(() => host.send(2, { kind }))
  }
  await world.clock.run(1.5 * SYNC_MS)
  world.crash(1)
  world.restart(1)
  host.send(2, { kind: 'from the dead process' })
  await world.clock.run(1_000)
  expect(world.machine(1).program!.host.saved).toEqual(['synced'])
  expect(received).toEqual(['synced'])
})
