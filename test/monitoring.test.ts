import { readFileSync } from 'node:fs'
import { parser } from '@prometheus-io/lezer-promql'
import { type Cordillera, connect, open } from 'cordillera'
import { expect, test } from 'vitest'
import { freePorts } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { send } from './support/http-client.ts'
import { deployPath } from './support/manifests.ts'
import { alerts, dashboardQueries } from './support/monitoring-files.ts'
import { afterTest, scratchDirectory, startCluster } from './support/scratch.ts'

/** Prometheus adds these labels to every series. */
const TARGET_LABEL = /^(?:job|instance)\b/

/** Lists the metrics, labels and label values that a query uses but the scrape lacks. */
function unknownIn(scrape: string, expr: string, legend = ''): string[] {
  const metrics: string[] = []
  // Only `--processes` adds this label, and a legend may lack it.
  const required = legend.replace('{{process}}', '')
  const labels = Array.from(required.matchAll(/\{\{(?: \$labels\.)?(\w+)/g), ([, name]) => `${name}=`)
  const cursor = parser.configure({ strict: true }).parse(expr).cursor()
  while (cursor.next()) {
    const text = expr.slice(cursor.from, cursor.to)
    if (cursor.name === 'Identifier') metrics.push(text)
    if (cursor.name === 'LabelName') labels.push(`${text}=`)
    if (cursor.name === 'UnquotedLabelMatcher') labels.push(text.replace('!=', '='))
  }
  expect(metrics, expr).not.toEqual([])
  return metrics.flatMap((metric) => {
    const series = `up 1\n${scrape}`.match(new RegExp(`^${metric}[ {].*`, 'gm'))?.flatMap((line) => line.split(/[{,]/))
    if (series === undefined) return [metric]
    return labels.filter((label) => !TARGET_LABEL.test(label) && !series.some((part) => part.startsWith(label)))
  })
}

test('alerts and dashboard use only metrics and labels that a new node has', async () => {
  const node = (await startCluster({ nodes: 1, initialRanges: 1 })).nodes[0]!
  const scrape = (await send(node.url, '/metrics')).body.toString()
  for (const { expr, annotations } of alerts) expect(unknownIn(scrape, expr, annotations.summary), expr).toEqual([])
  for (const { expr, legendFormat } of dashboardQueries) expect(unknownIn(scrape, expr, legendFormat), expr).toEqual([])

  const wrong = 'sum by (verb) (cordillera_requests_total{operation="reads"}) / cordillera_nothing'
  expect(unknownIn(scrape, wrong, '{{code}}')).toEqual(['code=', 'verb=', 'operation="reads"', 'cordillera_nothing'])
  expect(() => unknownIn(scrape, 'sum(up')).toThrow()
  expect(scrape).not.toMatch(/^# TYPE \w+_(?:ms|mib)[_ ]|^cordillera_.* (?:NaN|undefined)$/m)
  await eventually('the size of the disk', async () => (await node.metrics()).get('cordillera_store_size_bytes')! > 0)
})

test('each call counts once, whichever way it comes in', async () => {
  const [http, peer, etcd] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)
  const member = open(scratchDirectory(), { init: true, initialRanges: 2, http, peer, etcd })
  afterTest(() => member.close())
  await member.open()
  const client = connect([peer!])
  afterTest(() => client.close())
  await client.open()
  const ask = async (url: string, method = 'GET', body: string | null = null) =>
    (await fetch(`http://${url}`, { method, body })).text()
  const counts = async () => {
    const series = /^cordillera_requests_total{protocol="(\w+)",operation="(\w+)"} (\d+)/gm
    const matches = (await ask(`${http}/metrics`)).matchAll(series)
    return Array.from(matches, ([, protocol, operation, count]) => [`${protocol} ${operation}`, Number(count)] as const)
  }
  const use = async (db: Cordillera) => {
    // The batch spans both ranges, and the node defers the get of a value with a TTL.
    await db.batch(['0', 'z'].map((key) => ({ type: 'put', key, value: 'v' })))
    await Promise.all([db.put('1', 'v', { ttl: 600_000 }), db.add('2', 1), db.del('z')])
    await expect(db.put('0', 'v', { ifVersion: 1 })).rejects.toMatchObject({ code: 'VERSION_MISMATCH' })
    await Promise.all(Array.from({ length: 20 }, (_, i) => db.get(`${i}`)))
    await db.keys({ gte: '0', lt: '1' }).all()
  }
  const before = new Map(await counts())
  await use(member)
  await use(client)
  await ask(`${http}/v1/kv/a`, 'PUT', 'v')
  await ask(`${http}/v1/kv/a`)
  await ask(`${http}/v1/kv`)
  for (const method of ['put', 'range']) await ask(`${etcd}/v3/kv/${method}`, 'POST', '{"key":"YQ=="}')
  const grown = (await counts()).map(([name, count]) => `${name} ${count - before.get(name)!}`)
  expect(grown).toEqual([
    ...['http read 1', 'http write 1', 'http scan 1'],
    ...['connect read 20', 'connect write 5', 'connect scan 1'],
    ...['etcd read 1', 'etcd write 1', 'etcd scan 0'],
    ...['embedded read 20', 'embedded write 5', 'embedded scan 1'],
  ])
  expect(await ask(`${http}/metrics`)).not.toMatch(/^cordillera_request_errors_total.* [1-9]/m)
  // The node's figure counts requests, so it includes those that never reach a range.
  await eventually('the admin API shows refused requests', async () => {
    await Promise.all(Array.from({ length: 20 }, () => ask(`${http}/v1/batch`, 'POST', '{')))
    const [{ readsPerSec, writesPerSec }] = JSON.parse(await ask(`${http}/v1/admin/nodes`)).nodes
    return readsPerSec === 0 && writesPerSec > 0
  })
})

test('every alert links to a section of the runbook', () => {
  const headings = readFileSync(deployPath('runbook.md'), 'utf8').matchAll(/^## ([\w ]+)$/gm)
  const links = Array.from(headings, ([, code]) => `runbook.md#${code!.toLowerCase().replaceAll(' ', '-')}`)
  for (const { annotations } of alerts) expect(links).toContain(annotations.runbook_url)
})
