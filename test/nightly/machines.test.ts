import { once } from 'node:events'
import { cpSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { destroy, open } from 'cordillera'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from '../support/eventually.ts'
import { put, send } from '../support/http-client.ts'
import {
  CLEAN_EXIT,
  command,
  killMachine,
  newMachines,
  nodesOf,
  rangesOf,
  untilAllHoldReplicas,
} from '../support/machines.ts'
import { prefixInRange } from '../support/range-keys.ts'

const LONG = { timeout: 240_000 }

async function start(machine: NodeProcess, flags: string): Promise<void> {
  machine.start(flags.split(' '))
  await machine.waitUntilReady(60_000)
}

async function refusal(machine: NodeProcess, flags: string): Promise<string> {
  machine.start(flags.split(' '))
  expect((await machine.exited).code).toBe(1)
  return machine
    .log(100)
    .match(/^cordillera: .*/gm)!
    .at(-1)!
}

const storesOf = ({ dataPath }: NodeProcess) => readdirSync(dataPath).filter((name) => name.startsWith('process-'))

test('a plain directory grows to three processes and shrinks back without losing a write', LONG, async () => {
  const machine = (await newMachines(1))[0]!
  const acknowledged: string[] = []
  let sent = 0
  /** Writes until the machine closes the connection. Any answer must be a success. */
  const write = async (): Promise<void> => {
    for (;;) {
      const key = `${prefixInRange(sent)}-${sent++}`
      const answer = await send(machine.url, `/v1/kv/${key}`, { method: 'PUT', body: key }).catch(() => undefined)
      if (answer === undefined) return
      expect(answer.code).toBeUndefined()
      acknowledged.push(key)
    }
  }
  const runUntil = async (flags: string, done: () => Promise<unknown>): Promise<void> => {
    await start(machine, flags)
    await Promise.all([write(), write(), done().then(async () => expect(await machine.stop()).toEqual(CLEAN_EXIT))])
  }
  await runUntil('--init --initial-ranges 6', () => eventually('writes', () => acknowledged.length > 100))
  await runUntil('--processes 3', () => untilAllHoldReplicas(machine, 3))
  expect(await refusal(machine, '--init')).toMatch(/DIRECTORY_INVALID.*--processes 3/)
  await expect(open(machine.dataPath).open()).rejects.toMatchObject({ cause: { code: 'DIRECTORY_INVALID' } })

  // An interrupted retirement finishes, and a new process takes its place.
  machine.start(['--processes', '2'])
  await eventually('the mark', () => readdirSync(join(machine.dataPath, 'process-2')).includes('retiring'))
  await killMachine(machine)
  await runUntil('--processes 3', () =>
    eventually('a fourth node', async () => (await nodesOf(machine)).length === 4, 60_000),
  )
  await runUntil('--processes 1', async () => {
    await eventually('one store', () => storesOf(machine).length === 0, 60_000)
    await eventually('health', async () => (await machine.json('/v1/admin/cluster')).healthy)
  })

  const db = open(machine.dataPath)
  await db.put('embedded', 'again')
  expect(await db.getMany(acknowledged)).toEqual(acknowledged)
  await db.close()
})

test('a machine says why it cannot start, or which process is frozen', LONG, async () => {
  const [machine, twin] = (await newMachines(2)) as [NodeProcess, NodeProcess]
  const flags = '--init --processes 2'
  await start(machine, flags)
  twin.dataPath = machine.dataPath
  expect(await refusal(twin, '--processes 1')).toContain('DIRECTORY_IN_USE')
  expect(readdirSync(join(machine.dataPath, 'process-1'))).not.toContain('retiring')

  const frozen = machine.processPids()[1]!
  process.kill(frozen, 'SIGSTOP')
  const text = async (path: string) => (await machine.fetch(path, { signal: AbortSignal.timeout(4_000) })).text()
  await eventually('a silent process', async () => (await text('/metrics')).includes('cordillera_ready{process="1"} 0'))
    .then(() => eventually('its name', async () => (await text('/readyz')).includes('process 1')))
    .finally(() => process.kill(frozen, 'SIGCONT'))
  await machine.waitUntilReady()
  expect(await machine.stop()).toEqual(CLEAN_EXIT)

  const httpPort = Number(new URL(machine.url).port)
  for (const port of [httpPort, httpPort + 2]) {
    const squatter = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1')
    await once(squatter, 'listening')
    expect(await refusal(machine, flags).finally(() => squatter.close())).toContain(`${port} is in use`)
  }
  expect(await command(machine, `doctor --data ${machine.dataPath}`)).toContain('Process 1 stopped after a fault')

  renameSync(join(machine.dataPath, 'identity'), join(machine.dataPath, 'kept'))
  expect(await refusal(machine, flags)).toContain('has lost the store of its first process')
  await destroy(machine.dataPath)
  expect(readdirSync(machine.dataPath)).toEqual(['kept'])
})

test('a machine refuses misplaced stores, and repairs damaged ones if asked', LONG, async () => {
  const [machine, other] = (await newMachines(2)) as [NodeProcess, NodeProcess]
  const { dataPath } = machine
  const [second, third] = [join(dataPath, 'process-1'), join(dataPath, 'process-2')]
  const foreign = open(other.dataPath)
  await foreign.put('key', 'foreign')
  await foreign.close()
  await start(machine, '--init --processes 2')
  await put(machine.url, 'key', 'own')
  await expect(destroy(dataPath)).rejects.toThrow(`in use by process ${machine.pid} `)
  expect(await machine.stop()).toEqual(CLEAN_EXIT)

  for (const [source, problem] of [
    [other.dataPath, 'different clusters'],
    [second, 'both hold node 2'],
  ] as const) {
    cpSync(source, third, { recursive: true })
    for (const count of [1, 3]) expect(await refusal(machine, `--processes ${count}`)).toContain(problem)
    expect(readdirSync(third)).not.toContain('retiring')
    rmSync(third, { recursive: true })
  }

  const message = expect.stringContaining('only a part of the data directory')
  await expect(open(second).open()).rejects.toMatchObject({ cause: { message } })
  other.dataPath = second
  expect(await refusal(other, '--init')).toEqual(message)
  expect(await refusal(other, '--processes 2')).toEqual(message)

  for (const store of [dataPath, second]) rmSync(join(store, 'state', 'CURRENT'))
  expect(await refusal(machine, '--processes 2')).toContain('--accept-damage')
  await start(machine, '--processes 2 --accept-damage')
  expect(await (await machine.fetch('/v1/kv/key')).text()).toBe('own')
})

test('machines with the same flags and TLS fail, drain and leave as a whole', LONG, async () => {
  const [a, b, c, d] = (await newMachines(4, { tls: true })) as [NodeProcess, NodeProcess, NodeProcess, NodeProcess]
  const flags = `--processes 2 --join ${[a, b, c].map(({ peerAddress }) => peerAddress)}`
  await Promise.all([a, b, c].map((machine) => start(machine, `${flags} --initial-ranges 6`)))
  await untilAllHoldReplicas(a, 6)
  const on = async ({ httpAddress }: NodeProcess) =>
    (await nodesOf(a)).filter((node) => node.httpAddress === httpAddress)
  const expectOneCopyOn = (...machines: NodeProcess[]) =>
    eventually('one copy on each machine', async () => {
      const addresses = new Map((await nodesOf(a)).map((node) => [node.nodeId, node.httpAddress]))
      for (const { replicas } of await rangesOf(a)) {
        expect(replicas.map(({ nodeId }) => addresses.get(nodeId)).sort()).toEqual(
          machines.map((one) => one.httpAddress),
        )
      }
      return true
    })
  await expectOneCopyOn(a, b, c)
  const [id, siblingId] = (await on(c)).map(({ nodeId }) => nodeId)
  expect(await command(a, `node drain ${siblingId}`)).toContain(`drain node ${id} instead`)
  expect(await command(a, `node decommission ${id}`)).toContain('3 replicas on 3 nodes')
  expect(await command(a, `node drain ${id}`)).toContain('done')
  expect(await on(c)).toMatchObject(Array(2).fill({ state: 'draining', leaders: 0 }))
  expect(await c.isReady()).toBe(false)
  expect(await command(a, `node undrain ${id}`)).toContain('done')
  expect(await c.isReady()).toBe(true)

  await expectOneCopyOn(a, b, c)
  const add = (await rangesOf(a))[0]!.replicas.some(({ nodeId }) => nodeId === id) ? siblingId : id
  const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ add }) }
  expect(await (await a.fetch('/v1/admin/ranges/1/replicas', post)).text()).toContain(
    'already has a replica on the machine',
  )
  for (let i = 0; i < 2; i++) expect(await command(a, 'range merge 2')).toContain('done')

  await eventually('a machine to spare', async () => (await c.fetch('/stopz')).ok)
  await killMachine(c)
  for (let i = 0; i < 16; i++)
    expect((await b.fetch(`/v1/kv/${prefixInRange(i)}-key`, { method: 'PUT', body: 'x' })).status).toBe(204)
  const { findings } = await a.json('/v1/admin/doctor')
  expect(findings).toMatchObject([{ code: 'NODE_DOWN', nodes: [id, siblingId] }, { code: 'UNDER_REPLICATED' }])
  expect((await a.fetch('/stopz')).status).toBe(503)

  rmSync(join(c.dataPath, 'process-1'), { recursive: true })
  await Promise.all([start(c, flags), start(d, flags)])
  // The node that runs `doctor` may not have heard of the new sibling yet.
  await eventually('doctor names the successor', async () => {
    return (await command(a, 'doctor')).includes(`node decommission ${siblingId}`)
  })
  expect(await command(a, `node decommission ${siblingId}`)).toContain('done')
  expect(await c.isReady()).toBe(true)
  expect(await command(a, `node decommission ${id}`)).toContain('done')
  expect(await c.stop()).toEqual(CLEAN_EXIT)
  await expectOneCopyOn(a, b, d)
  await eventually('health', async () => (await a.json('/v1/admin/cluster')).health.startsWith('3 nodes live'))
})
