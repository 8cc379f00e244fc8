import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { parse } from 'yaml'

export const deployPath = (name: string): string =>
  fileURLToPath(new URL(`../../packages/cordillera/deploy/${name}`, import.meta.url))

export const alerts: { alert: string; expr: string; annotations: Record<string, string> }[] = parse(
  readFileSync(deployPath('alerts.yaml'), 'utf8'),
).groups[0].rules

const dashboard: {
  panels: { targets?: { expr: string; legendFormat?: string }[] }[]
  templating: { list: { type: string; query: string }[] }
} = JSON.parse(readFileSync(deployPath('dashboard.json'), 'utf8').replaceAll('$__rate_interval', '1m'))

/** The queries of all panels and variables, as plain PromQL. */
export const dashboardQueries: { expr: string; legendFormat?: string }[] = [
  ...dashboard.panels.flatMap(({ targets = [] }) => targets),
  ...dashboard.templating.list
    .filter(({ type }) => type === 'query')
    .map(({ query }) => ({ expr: query.replace(/^label_values\((.*), (\w+)\)$/, 'count by ($2) ($1)') })),
]
