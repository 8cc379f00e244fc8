import { readFileSync } from 'node:fs'
import { ROOT } from '../../tools/paths.ts'
import { namesOf } from '../support/flags.ts'
import { CASES, FIRST_NODES } from './cases.ts'
import { chartOf } from './chart.ts'
import { type CaseRecord, figuresOf, VERDICTS } from './figures.ts'
import { formatRate, percent } from './report.ts'

/** Derives the published table and the chart from records. Paths start at {@link ROOT}. */
const RECORDS_PATH = 'bench/results/scale-out.jsonl'
const PAGE_PATH = 'bench/RESULTS.md'
const CHART_PATH = 'bench/results/scale-out.svg'
/** The main README shows this case. */
export const CHART_CASE = 'put'
const GENERATED_BLOCK = /(<!-- scale-out: generated -->\n).*?(<!-- scale-out: end -->)/s
const COLUMNS_MAX = 100

const readProjectFile = (path: string) => readFileSync(new URL(path, ROOT), 'utf8')

export function publishedRecords() {
  return readProjectFile(RECORDS_PATH)
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as CaseRecord)
}

/**
 * Returns the text of each file that shows the records, by its path. The last record of a case
 * replaces earlier ones. Throws if a record would not support what the text says.
 */
export function publicationOf(allRecords: CaseRecord[], read = readProjectFile) {
  const byName = new Map(allRecords.map((record) => [record.plan.name, record]))
  const records = namesOf(CASES).flatMap((name) => byName.get(name) ?? [])
  for (const record of records) {
    const reason = whyUnfit(record)
    if (reason !== undefined) throw new Error(`Cannot publish "${record.plan.name}": ${reason}. Run it again.`)
  }
  const charted = byName.get(CHART_CASE)
  const block = `${table(records)}\n\n${describeRuns(records)}`
  return {
    [PAGE_PATH]: read(PAGE_PATH).replace(GENERATED_BLOCK, (_, start, end) => `${start}${block}\n${end}`),
    ...(charted !== undefined && { [CHART_PATH]: chartOf(charted) }),
    [RECORDS_PATH]: records.map((record) => `${JSON.stringify(record)}\n`).join(''),
  }
}

function whyUnfit(record: CaseRecord) {
  if (record.plan.isQuick) return 'it is a smoke test'
  const { verdict, etcdFailed } = figuresOf(record)
  if (verdict === VERDICTS.cores) return 'the cores were too busy'
  return etcdFailed > 0 ? 'requests to etcd failed' : undefined
}

function table(records: CaseRecord[]) {
  const titles = [
    'case',
    `${FIRST_NODES} nodes, per second`,
    'grown',
    'gain',
    "of the links' capacity",
    'time to 80 % of it',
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
      (after.perSec / before.perSec).toFixed(1),
      `${percent(after.perSec / after.limit)} %`,
      secondsToNearLimit === undefined ? 'never' : `${secondsToNearLimit} s`,
      formatRate(lowestPerSec),
      failed,
      ...[etcdBefore, etcdAfter].map((phase) => (phase === undefined ? '' : formatRate(phase.perSec))),
    ]
  })
  return [titles, titles.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`).join('\n')
}

/** One paragraph for all runs. Where they differ, it lists each value. */
function describeRuns(records: CaseRecord[]) {
  const each = (valueIn: (record: CaseRecord) => unknown) => [...new Set(records.map(valueIn))].join(' or ')
  const waited = Math.max(...records.map((record) => figuresOf(record).after.waited))
  const namesWhere = (holds: (record: CaseRecord) => boolean) =>
    records
      .filter(holds)
      .map(({ plan }) => `\`${plan.name}\``)
      .join(', ')
  const idle = namesWhere((record) => figuresOf(record).verdict === VERDICTS.idle)
  const sentences = [
    `${records.length > 1 ? 'Each row' : 'This'} is one run at commit ${each(({ commit }) => `\`${commit}\``)}, with`,
    `${each(({ plan }) => plan.beforeSeconds)} s before the join and ${each(({ plan }) => plan.afterSeconds)} s after it.`,
    `The links had ${each(({ plan }) => plan.linksMbit[0])} Mbit/s, and were the limit${idle && `, except in ${idle}`}.`,
    `In the last third of a grown cluster's run, a thread waited for a core at most ${percent(waited)} % of the time.`,
  ]
  return wrap(sentences.join(' ').trim())
}

function wrap(words: string) {
  const [first, ...rest] = words.split(/\s+/)
  const lines = [first]
  for (const word of rest) {
    if (lines.at(-1)!.length + 1 + word.length > COLUMNS_MAX) lines.push(word)
    else lines.push(`${lines.pop()} ${word}`)
  }
  return lines.join('\n')
}
