import { randomUUID } from 'node:crypto'
import { anyOf, below } from '../support/keys.ts'

/** Each call stores an event if it is new, and raises its tenant's total for the hour. */
export const METERING = {
  metering: 'metering in one range, with `add`',
  'metering-puts': 'the same batch, with a put for the `add`',
  'metering-across': 'metering across ranges, with `add`',
  'metering-transaction': 'metering across ranges, in a transaction',
}
export type MeteringName = keyof typeof METERING

export const isMetering = (name: string): name is MeteringName => Object.hasOwn(METERING, name)

export const TENANTS = 50
const REPEATED_SHARE = 0.1
/** A repeat is one of this many latest events, so its first call may still be running. */
const RECENT_EVENTS = 1_000
const UNITS_MAX = 100

export interface MeteredEvent {
  tenant: number
  hour: number
  id: string
  units: number
}

/** The stored total of a tenant's hour, and the sum of the units of its stored events. */
export interface Usage {
  total: number
  sumOfEvents: number
}

export interface Meter {
  /** False if it only overwrites the totals, as a baseline for the cost of adding. */
  keepsTotals: boolean
  beforeHour?(hour: number): unknown
  /** Resolves to false, and changes nothing, if the event is already stored. */
  record(event: MeteredEvent): Promise<boolean>
  read(tenant: number, hour: number): Promise<Usage>
}

/**
 * Passes a call to `drive`, and then throws unless the meter has counted each event once. Every run
 * needs an `hour` of its own.
 */
export async function runMetering<Result>(meter: Meter, hour: number, drive: (call: () => unknown) => Promise<Result>) {
  const sentUnits: number[] = Array(TENANTS).fill(0)
  const recent: MeteredEvent[] = []
  let sent = 0
  let accepted = 0

  function newEvent() {
    const tenant = Math.random() < 0.5 ? 0 : 1 + below(TENANTS - 1)
    const event = { tenant, hour, id: randomUUID(), units: 1 + below(UNITS_MAX) }
    sentUnits[tenant]! += event.units
    recent[sent++ % RECENT_EVENTS] = event
    return event
  }

  await meter.beforeHour?.(hour)
  const result = await drive(async () => {
    const isRepeat = sent > 0 && Math.random() < REPEATED_SHARE
    if (await meter.record(isRepeat ? anyOf(recent) : newEvent())) accepted++
  })
  for (const [tenant, units] of sentUnits.entries()) {
    const { total, sumOfEvents } = await meter.read(tenant, hour)
    if (sumOfEvents !== units) throw new Error(`Tenant ${tenant} has events of ${sumOfEvents} units, not ${units}.`)
    if (meter.keepsTotals && total !== units) throw new Error(`Tenant ${tenant} has a total of ${total}, not ${units}.`)
  }
  if (accepted !== sent) throw new Error(`${accepted} events were accepted as new, not ${sent}.`)
  return result
}
