import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { bin, type NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, put } from './support/http-client.ts'
import { afterTest, newNode } from './support/scratch.ts'

const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } }
/** A real control group needs root. `tools/nightly/hostile-clients.ts` uses those. */
const SHRINK = `process.getBuiltinModule('os').totalmem = () => 2 ** 30; process.getBuiltinModule('module').syncBuiltinESMExports()`
const SMALL = ['--import', `data:text/javascript,${SHRINK}`]

async function smallNode(...flags: string[]): Promise<NodeProcess> {
  const node = await newNode({ name: 'small', flags: ['--init', ...flags] })
  node.runtimeFlags = SMALL
  return node
}

async function started(node: NodeProcess): Promise<NodeProcess> {
  node.start()
  await node.waitUntilReady()
  return node
}

/** The process that runs the node, whichever was started. */
const ownerOf = ({ dataPath }: NodeProcess): number => JSON.parse(readFileSync(`${dataPath}/run/owner`, 'utf8')).pid
const isTuned = (pid: number) => readFileSync(`/proc/${pid}/environ`, 'utf8').includes('MALLOC_MMAP_THRESHOLD_=')

describe.runIf(header.glibcVersionRuntime)('a node with little memory', () => {
  test('tunes the allocator, and keeps its process', async () => {
    const node = await smallNode()
    const flags = ['--data', node.dataPath, '--http', node.httpAddress, '--peer', node.peerAddress, '--init']
    // Unlike `node.start()`, this opens no IPC channel.
    const child = spawn(process.execPath, [...SMALL, bin, 'start', ...flags], { stdio: 'ignore' })
    afterTest(() => void child.kill('SIGKILL'))
    await eventually('the node is ready', () => node.isReady())
    expect(isTuned(ownerOf(node))).toBe(true)
    expect(ownerOf(node)).toBe(child.pid)
    child.kill('SIGINT')
    expect(await once(child, 'exit')).toEqual([0, null])
  })

  test('does not start again if the administrator has tuned the allocator', async () => {
    const node = await smallNode()
    node.launcher = ['env', 'MALLOC_MMAP_THRESHOLD_=131072']
    expect(ownerOf(await started(node))).toBe(node.pid)
  })

  test('tunes the processes of a supervisor', async () => {
    const node = await started(await smallNode('--processes', '2'))
    expect([isTuned(node.pid), isTuned(ownerOf(node))]).toEqual([false, true])
  })

  test('counts a signal to parent and child once, and stops by force at the next', async () => {
    const node = await started(await smallNode('--drain-wait-ms', '1000'))
    for (const pid of [node.pid, ownerOf(node)]) process.kill(pid, 'SIGTERM')
    expect(await node.exited).toEqual({ code: 0, signal: null })

    node.flags = ['--drain-wait-ms', '600000']
    process.kill((await started(node)).pid, 'SIGTERM')
    await eventually('the node drains', async () => !(await node.isReady()))
    expect(await node.stop()).toEqual({ code: 1, signal: null })
    expect(node.log()).toContain('stopped-by-force')
  })

  test('ends with its parent or child, however that ends', async () => {
    const node = await started(await smallNode())
    await put(node.url, 'a', 'kept')
    await node.kill()
    process.kill(ownerOf(await started(node)), 'SIGKILL')
    expect(await node.exited).toEqual({ code: 137, signal: null })
    expect(node.log(1e6)).not.toContain('"stopping"')

    expect(await get((await started(node)).url, 'a')).toBe('kept')
    node.child!.disconnect()
    expect(await node.exited).toEqual({ code: 0, signal: null })
  })
})
