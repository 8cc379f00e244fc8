import { Agent } from 'node:http'
import { expect, test } from 'vitest'
import { eventually } from './support/eventually.ts'
import { put, send } from './support/http-client.ts'
import { CLEAN_EXIT, command, killMachine, newMachines, nodesOf, untilAllHoldReplicas } from './support/machines.ts'
import { prefixInRange } from './support/range-keys.ts'

test('two processes act as one node, and lose nothing when they are killed', async () => {
  const machine = (await newMachines(1))[0]!
  machine.flags = ['--init', '--initial-ranges', '4', '--processes', '2']
  machine.start()
  await machine.waitUntilReady(60_000)
  const keys = Array.from({ length: 16 }, (_, i) => `${prefixInRange(i)}-key`)
  for (const key of keys) await put(machine.url, key, 'old')
  await untilAllHoldReplicas(machine, 2)
  await eventually('a healthy cluster', async () => (await machine.json('/v1/admin/cluster')).healthy)
  expect(await machine.json('/v1/admin/cluster')).toMatchObject({ nodeCount: 1, processCount: 2 })
  expect(await command(machine, 'node ls')).toMatch(/^NODE.*\n +1 +live .* 2\/2\n$/)

  // Without keep-alive, the processes take turns to serve the pages of one snapshot.
  const agent = new Agent()
  const read = async (target: string) => String((await send(machine.url, target, { agent })).body)
  const values: string[] = []
  for (let query = 'limit=4'; query !== '';) {
    const { entries, cursor } = JSON.parse(await read(`/v1/kv?${query}`))
    values.push(...entries.map(({ value }: { value: string }) => value))
    for (const key of keys) await put(machine.url, key, 'new')
    query = cursor === undefined ? '' : `cursor=${cursor}`
  }
  expect(values).toEqual(keys.map(() => 'old'))
  const metrics = await read('/metrics')
  for (const i of [0, 1])
    expect(metrics).toMatch(
      RegExp(`^cordillera_requests_total.process="${i}",protocol="http",operation="scan".* [1-9]`, 'm'),
    )

  const [first, second] = machine.processPids()
  // One of these connections is on its way to the process when that dies, and must not hang.
  process.kill(first!, 'SIGSTOP')
  const requests = [read('/livez'), read('/livez'), read('/livez')]
  await Promise.any(requests)
  process.kill(first!, 'SIGKILL')
  await Promise.allSettled(requests)
  await eventually('a restart', () => machine.processPids()[0] !== first)
  await machine.waitUntilReady(60_000)
  expect(machine.processPids()[1]).toBe(second)

  await killMachine(machine)
  machine.start()
  await machine.waitUntilReady(60_000)
  for (const key of keys) expect(await read(`/v1/kv/${key}`)).toBe('new')
  expect(await nodesOf(machine)).toMatchObject([{ nodeId: 1 }, { nodeId: 2, machine: 1 }])

  // systemd signals every process of a unit.
  for (const pid of machine.processPids()) process.kill(pid, 'SIGTERM')
  expect(await machine.stop()).toEqual(CLEAN_EXIT)
  expect(machine.log(100).match(/"event":"stopped"/g)).toHaveLength(2)
})
