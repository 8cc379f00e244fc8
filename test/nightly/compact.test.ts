import { randomBytes } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { get, put, send } from '../support/http-client.ts'
import { cordillera } from '../support/run-script.ts'
import { startCluster } from '../support/scratch.ts'

function tableBytes({ dataPath }: NodeProcess): number {
  const tables = readdirSync(dataPath, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.ldb'))
  return tables.reduce((sum, name) => sum + (statSync(join(dataPath, name), { throwIfNoEntry: false })?.size ?? 0), 0)
}

test('compact frees the space of keys that were just deleted, and names dead nodes', async () => {
  const { nodes: all } = await startCluster({ initialRanges: 4 })
  const [node, dying] = all as [NodeProcess, NodeProcess]
  await put(node.url, 'kept', 'value')
  // These keys lie in the first and the last range.
  for (const key of ['0', 'z']) await put(node.url, key, randomBytes(1_000_000))
  expect(await cordillera(node, 'compact', '--keyspace', 'default')).toMatchObject({ code: 0 })
  for (const one of all) expect(tableBytes(one)).toBeGreaterThan(2_000_000)
  for (const key of ['0', 'z']) await send(node.url, `/v1/kv/${key}`, { method: 'DELETE' })
  expect(await cordillera(node, 'compact')).toMatchObject({ code: 0 })
  for (const one of all) expect(tableBytes(one)).toBeLessThan(100_000)
  expect(await get(node.url, 'kept')).toBe('value')
  expect((await send(node.url, '/v1/admin/nodes/9/compact', { method: 'POST' })).status).toBe(404)
  expect((await send(node.url, '/v1/admin/nodes/1/compact?cursor=!', { method: 'POST' })).status).toBe(400)

  const deadId = await dying.nodeId()
  await dying.kill()
  const { code, out, err } = await cordillera(node, 'compact', '-o', 'json')
  expect([code, JSON.parse(out).nodes.length]).toEqual([1, 2])
  expect(err).toContain(`node ${deadId} was not compacted`)
})
