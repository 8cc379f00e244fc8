import { type Database, type JournalEvent, LOAD_SPAN, type Plan, planOf, valueFor } from './load.ts'

/** Compares what a database holds after a power cut with the journal of the load. */

interface Write extends Plan {
  lane: number
  number: number
  beginMs: number
  doneMs?: number
  isDurable?: boolean
  isVisible?: boolean
  refusal?: string
}

const FAULTS_SHOWN = 5
/** Planning a write again for every cut would take most of the judge's time. */
const plans = new WeakMap<JournalEvent, Plan>()

/** Returns the writes that began before `atMs`, and what the load knew at that time. */
function replay(events: JournalEvent[], atMs: number) {
  const writes = new Map<string, Write>()
  let [version, durableBeforeMs] = [0, 0]
  for (const event of events) {
    const id = 'lane' in event ? `${event.lane}/${event.number}` : ''
    const write = writes.get(id)
    // A refused write must never take effect, even if the refusal came after the cut.
    if (event.is === 'failed' && write && event.code !== 'OUTCOME_UNKNOWN') write.refusal = event.code
    if (event.atMs >= atMs) continue
    if (event.is === 'done' || event.is === 'locked') version = Math.max(version, event.version ?? 0)
    if (event.is === 'begin') {
      if (!plans.has(event)) plans.set(event, planOf(event))
      writes.set(id, { lane: event.lane, number: event.number, beginMs: event.atMs, ...plans.get(event)! })
    } else if (event.is === 'done') {
      write!.doneMs = event.atMs
      write!.isDurable = event.isDurable
      if (event.isDurable) durableBeforeMs = Math.max(durableBeforeMs, write!.beginMs)
    } else if (event.is === 'durable') {
      durableBeforeMs = Math.max(durableBeforeMs, event.sinceMs)
    }
  }
  return { writes, version, durableBeforeMs }
}

/**
 * Throws unless the entries are a state that the guide on durability allows after a cut at `atMs`.
 *
 * Returns the highest `version` that the load had seen, and when the newest surviving write began.
 * The acknowledged writes after that are `unproven`, and were allowed to get lost.
 */
export function judge(entries: [string, Buffer][], events: JournalEvent[], atMs: number) {
  const { writes, version, durableBeforeMs } = replay(events, atMs)
  const faults = []
  const found = new Map<string, number>()
  let newestBeginMs = 0
  for (const [key, value] of entries) {
    const number = Number(value.toString('latin1', 0, value.indexOf(' ')))
    const write = writes.get(`${key.split('/')[1]}/${number}`)
    const bytes = write?.changes.find((change) => change.key === key)?.bytes
    if (write === undefined || bytes === undefined || !value.equals(valueFor(number, bytes))) {
      faults.push(`${key} has a value that nobody wrote`)
      continue
    }
    if (write.refusal) faults.push(`${key} has write ${number}, which was refused with ${write.refusal}`)
    found.set(key, number)
    write.isVisible = true
    newestBeginMs = Math.max(newestBeginMs, write.beginMs)
  }

  const whyRequired = ({ isDurable, isVisible, doneMs = Infinity }: Write) => {
    if (isDurable || doneMs < durableBeforeMs) return 'a durable write'
    if (isVisible) return 'a part of a write'
    return doneMs < newestBeginMs ? 'a write that came before a surviving one' : undefined
  }
  // A key holds its last required write, or any later one. A deleted key holds undefined.
  const allowed = new Map<string, { why: string | undefined; numbers: (number | undefined)[] }>()
  const unproven: Write[] = []
  for (const write of writes.values()) {
    if (write.refusal) continue
    const why = whyRequired(write)
    if (!why && write.doneMs !== undefined) unproven.push(write)
    for (const { key, bytes } of write.changes) {
      if (why || !allowed.has(key)) allowed.set(key, { why, numbers: why ? [] : [undefined] })
      allowed.get(key)!.numbers.push(bytes === undefined ? undefined : write.number)
    }
  }
  for (const [key, { why, numbers }] of allowed) {
    if (numbers.includes(found.get(key))) continue
    faults.push(`${key} has lost ${why}: it holds ${found.get(key) ?? 'nothing'} instead of ${numbers[0] ?? 'nothing'}`)
  }
  if (faults.length > 0) throw new Error(`${faults.length} wrong keys:\n${faults.slice(0, FAULTS_SHOWN).join('\n')}`)
  return { version, newestBeginMs, unproven }
}

export async function judgeDatabase(db: Database, events: JournalEvent[], atMs: number) {
  return judge(await db.iterator(LOAD_SPAN).all(), events, atMs)
}

/** Checks that the database takes a write, and gives it a version above `version`. */
export async function expectNewVersion(db: Database, keys: string[], version: number) {
  let given = 0
  const puts = keys.map((key) => ({ type: 'put' as const, key, value: Buffer.from('probe') }))
  await db.batch(puts, { onVersion: (newest) => (given = newest) })
  if (given <= version) throw new Error(`A write got version ${given}, but ${version} was in use before the cut.`)
}
