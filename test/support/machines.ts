import { execFile } from 'node:child_process'
import { join } from 'node:path'
import type { NodeInfo, RangeInfo } from '@cordillera/api'
import { bin, createCerts, createMachines, type NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from './eventually.ts'
import { afterTest, scratchDirectory } from './scratch.ts'

export const CLEAN_EXIT = { code: 0, signal: null }

/** Creates machines for up to three processes each, without starting them. */
export async function newMachines(machines: number, { tls = false } = {}): Promise<NodeProcess[]> {
  const directory = scratchDirectory()
  const certs = tls ? { certs: await createCerts(join(directory, 'certs')) } : {}
  const all = await createMachines({ directory, machines, processesMax: 3, ...certs })
  afterTest(async () => {
    await Promise.all(all.filter(({ isRunning }) => isRunning).map(killMachine))
  })
  return all
}

/** Kills only the supervisor, and waits until its processes have released their ports. */
export async function killMachine(machine: NodeProcess): Promise<void> {
  await machine.kill()
  const first = Number(machine.peerAddress.split(':')[1])
  for (const port of [first, first + 1, first + 2]) {
    const isClosed = () =>
      fetch(`http://127.0.0.1:${port}`).then(
        () => false,
        (error) => error.cause?.code === 'ECONNREFUSED',
      )
    await eventually(`port ${port} to close`, isClosed)
  }
}

export async function nodesOf(machine: NodeProcess): Promise<readonly NodeInfo[]> {
  return (await machine.json('/v1/admin/nodes')).nodes
}

export async function rangesOf(machine: NodeProcess): Promise<readonly RangeInfo[]> {
  return (await machine.json('/v1/admin/ranges')).ranges
}

export function untilAllHoldReplicas(machine: NodeProcess, processes: number): Promise<unknown> {
  return eventually(
    `replicas on ${processes} processes`,
    async () => {
      const voters = (await rangesOf(machine)).flatMap(({ replicas }) =>
        replicas.filter(({ type }) => type === 'voter'),
      )
      return new Set(voters.map(({ nodeId }) => nodeId)).size === processes
    },
    60_000,
  )
}

/** Runs a command against the machine, and returns all that it prints. */
export function command({ url, certs }: NodeProcess, line: string): Promise<string> {
  const args = [bin, ...line.split(' '), '--endpoint', url, ...(certs ? ['--tls-dir', join(certs, 'admin')] : [])]
  return new Promise((resolve) => execFile(process.execPath, args, (_, out, err) => resolve(out + err)))
}
