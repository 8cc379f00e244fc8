import { parse } from 'yaml'
import { readManifest } from './manifests.ts'

export const alerts: { alert: string; expr: string; annotations: Record<string, string> }[] = parse(
  readManifest('alerts.yaml'),
).groups[0].rules

const dashboard: {
  panels: { targets?: { expr: string; legendFormat?: string }[] }[]
  templating: { list: { type: string; query: string }[] }
} = JSON.parse(readManifest('dashboard.json').replaceAll('$__rate_interval', '1m'))

/** The queries of all panels and variables, as plain PromQL. */
export const dashboardQueries: { expr: string; legendFormat?: string }[] = [
  ...dashboard.panels.flatMap(({ targets = [] }) => targets),
  ...dashboard.templating.list
    .filter(({ type }) => type === 'query')
    .map(({ query }) => ({ expr: query.replace(/^label_values\((.*), (\w+)\)$/, 'count by ($2) ($1)') })),
]
