import { readFileSync } from 'node:fs'
import { parser } from '@prometheus-io/lezer-promql'
import { expect, test } from 'vitest'
import { eventually } from './support/eventually.js'
import { send } from './support/http-client.js'
import { alerts, dashboardQueries, deployPath } from './support/monitoring-files.js'
import { startCluster } from './support/scratch.js'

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
    if (cursor.name === 'UnquotedLabelMatcher') labels.push(text)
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

  const wrong = 'sum by (verb) (cordillera_http_requests_total{kind="keys"}) / cordillera_nothing'
  expect(unknownIn(scrape, wrong, '{{code}}')).toEqual(['code=', 'verb=', 'kind="keys"', 'cordillera_nothing'])
  expect(() => unknownIn(scrape, 'sum(up')).toThrow()
  expect(scrape).not.toMatch(/^# TYPE \w+_(?:ms|mib)[_ ]|^cordillera_.* (?:NaN|undefined)$/m)
  await eventually('the size of the disk', async () => (await node.metrics()).get('cordillera_store_size_bytes')! > 0)
})

test('every alert links to a section of the runbook', () => {
  const headings = readFileSync(deployPath('runbook.md'), 'utf8').matchAll(/^## ([\w ]+)$/gm)
  const links = Array.from(headings, ([, code]) => `runbook.md#${code!.toLowerCase().replaceAll(' ', '-')}`)
  for (const { annotations } of alerts) expect(links).toContain(annotations.runbook_url)
})
