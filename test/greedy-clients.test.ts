import { readFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { beforeEach, expect, test } from 'vitest'
import type { NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { put } from './support/http-client.ts'
import { afterTest, startCluster } from './support/scratch.ts'

/** Small requests must not make a node use a lot of memory or stop serving other clients. */
const MIB = 1 << 20

beforeEach(({ skip }) => skip(process.platform !== 'linux', 'only Linux reports the peak memory of a process'))

test('bodies sent in one-byte chunks use bounded memory', async () => {
  const [node] = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes
  const before = peakBytes(node!)
  const chunks = Buffer.from('1\r\n \r\n'.repeat(MIB / 2))
  for (const target of ['PUT /v1/kv/a', 'POST /v1/batch', 'POST /v1/admin/ranges/1/split']) {
    const socket = open(node!)
    socket.write(`${target} HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n`)
    await new Promise((resolve) => socket.write(chunks, resolve))
  }
  await put(node!.url, 'other', 'served')
  expect(peakBytes(node!) - before).toBeLessThan(150 * MIB)
})

test('pipelined scans run one at a time', async () => {
  const [node] = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes
  for (let i = 0; i < 8; i++) await put(node!.url, `k${i}`, 'x'.repeat(1_000_000))
  const before = peakBytes(node!)
  const socket = open(node!)
  socket.pause()
  socket.write('GET /v1/kv?prefix=k HTTP/1.1\r\nHost: a\r\n\r\n'.repeat(200))
  const heldBytes = async () => (await node!.metrics()).get('cordillera_memory_held_bytes{pool="http"}') ?? 0
  await eventually('a response is buffered', async () => (await heldBytes()) > 0)
  await put(node!.url, 'other', 'served')
  expect(peakBytes(node!) - before).toBeLessThan(200 * MIB)
})

function open(node: NodeProcess): Socket {
  const [host, port] = node.httpAddress.split(':')
  const socket = connect(Number(port), host).on('error', () => {})
  afterTest(() => void socket.destroy())
  return socket
}

function peakBytes(node: NodeProcess): number {
  const [, kib] = /^VmHWM:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${node.pid}/status`, 'utf8'))!
  return Number(kib) * 1024
}
