import { existsSync, readFileSync } from 'node:fs'
import { CASES, FIRST_NODES } from './cases.mjs'
import { CHART_TITLE, drawChart } from './chart.mjs'
import { figuresOf, VERDICTS } from './figures.mjs'
import { describePlan, formatRate, percent } from './report.mjs'

/** Derives the published table, chart and caption from records. Paths start at {@link ROOT}. */
export const ROOT = new URL('../../', import.meta.url)
const RECORDS_PATH = 'bench/results/scale-out.jsonl'
const CHART_PATH = 'bench/results/scale-out.svg'
/** The chart has a panel for puts and one for gets. Each shows the first case that is published. */
const PANELS = [
  ['put-9', 'put'],
  ['get-9', 'get'],
]
const GENERATED_BLOCK = /(<!-- scale-out: generated -->\n).*?(<!-- scale-out: end -->)/s
const COLUMNS_MAX = 100

export const readProjectFile = (path) => readFileSync(new URL(path, ROOT), 'utf8')

export function publishedRecords() {
  if (!existsSync(new URL(RECORDS_PATH, ROOT))) return []
  return readProjectFile(RECORDS_PATH)
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
}

/**
 * Returns the text of each file that shows the records, by its path. The last record of a case
 * replaces earlier ones. Throws if a record would not support what the text says.
 */
export function publicationOf(allRecords, read = readProjectFile) {
  const byName = new Map(allRecords.map((record) => [record.plan.name, record]))
  const records = Object.keys(CASES).flatMap((name) => byName.get(name) ?? [])
  const charted = PANELS.flatMap((names) => byName.get(names.find((name) => byName.has(name))) ?? [])
  for (const record of records) {
    const reason = whyUnfit(record) ?? (charted.includes(record) ? whyNotCharted(record, charted[0]) : undefined)
    if (reason !== undefined) throw new Error(`Cannot publish "${record.plan.name}": ${reason}. Run it again.`)
  }
  const pageWith = (path, block) => read(path).replace(GENERATED_BLOCK, (_, start, end) => start + block + end)
  return {
    'README.md': pageWith('README.md', charted.length > 0 ? chartWithCaption(charted) : ''),
    'bench/RESULTS.md': pageWith(
      'bench/RESULTS.md',
      records.length > 0 ? table(records) : 'No figures are published yet.\n',
    ),
    ...(records.length > 0 && { [RECORDS_PATH]: records.map((record) => `${JSON.stringify(record)}\n`).join('') }),
    ...(charted.length > 0 && { [CHART_PATH]: drawChart(charted) }),
  }
}

function whyUnfit(record) {
  if (record.plan.isQuick) return 'it is a smoke test'
  const { verdict, etcdFailed } = figuresOf(record)
  if (verdict === VERDICTS.cores) return 'the cores were too busy'
  return etcdFailed > 0 ? 'requests to etcd failed' : undefined
}

/** Checks each claim of the caption. */
function whyNotCharted(record, first) {
  const { verdict, failed, etcdAfter } = figuresOf(record)
  if (verdict !== VERDICTS.links) return verdict
  if (failed > 0) return 'requests failed'
  if (etcdAfter === undefined) return 'the chart needs etcd'
  if (Object.keys(record.plan.settings).length > 0) return 'the chart needs default settings'
  return record.plan.linksMbit[0] === first.plan.linksMbit[0] ? undefined : 'the panels of the chart need equal links'
}

function chartWithCaption(records) {
  const dataMiB = Math.max(...records.map(({ plan }) => Math.round((plan.keyCount * plan.valueBytes) / 2 ** 20)))
  const caption = `**Adding nodes helps,** here under load, with default settings and no failed request.
    All nodes ran on one machine, and their links were the limit. So this run, on ${dataMiB} MiB of data,
    says nothing about added cores or disks. The dashed line is the most that the links can carry.
    etcd copies every put to all members, and each member can serve gets.`
  return `![${CHART_TITLE}](${CHART_PATH})\n\n${wrap(caption)}\n[More cases](bench/RESULTS.md#growing-under-load) have the method, and the results that are worse.\n`
}

function table(records) {
  const titles = [
    'case',
    `${FIRST_NODES} nodes, per second`,
    'grown',
    'of the limit',
    '80 % of it after',
    'slowest step',
    'failed',
    `etcd, ${FIRST_NODES} members`,
    'etcd, grown',
  ]
  const rows = records.map((record) => {
    const { before, after, etcdBefore, etcdAfter, secondsToNearLimit, lowestPerSec, failed } = figuresOf(record)
    return [
      `\`${record.plan.name}\``,
      formatRate(before.perSec),
      formatRate(after.perSec),
      `${percent(after.perSec / after.limit)} %`,
      secondsToNearLimit === undefined ? 'never' : `${secondsToNearLimit} s`,
      formatRate(lowestPerSec),
      failed,
      ...[etcdBefore, etcdAfter].map((phase) => (phase === undefined ? '' : formatRate(phase.perSec))),
    ]
  })
  const lines = [titles, titles.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`)
  return `${lines.join('\n')}\n\n${records.map(describeRun).join('\n')}\n`
}

function describeRun(record) {
  const { plan, commit } = record
  const { verdict, after } = figuresOf(record)
  const words = `- \`${plan.name}\`: ${describePlan(plan)}. One run of ${plan.beforeSeconds} s before the join and
    ${plan.afterSeconds} s after it${plan.isInMemory ? ', with the data in memory' : ''}, at commit ${commit}.
    Verdict: ${verdict}. A thread waited up to ${percent(after.waited)} % of the time for a core.`
  return wrap(words, '  ')
}

function wrap(words, indent = '') {
  const [first, ...rest] = words.split(/\s+/)
  const lines = [first]
  for (const word of rest) {
    if (lines.at(-1).length + 1 + word.length > COLUMNS_MAX) lines.push(indent + word)
    else lines.push(`${lines.pop()} ${word}`)
  }
  return lines.join('\n')
}
