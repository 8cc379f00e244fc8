import { expect, it } from 'vitest'
import { type LinkFacts, Liveness } from './liveness.js'

const TICK_MS = 100
const LIMITS = { pingIntervalMs: 300, silentMs: 1_000, isTrusted: true }

interface Case extends Partial<LinkFacts> {
  readonly isTrusted?: false
  /** Events at time 0. By default, the last pong. */
  readonly first?: readonly Event[]
  /** An event before each tick of the first ten seconds. */
  readonly each?: Event
}

type Event = keyof typeof EVENTS
const EVENTS = {
  pong: (liveness) => liveness.on('pong'),
  frame: (liveness) => liveness.on('frame'),
  paused: (liveness) => liveness.onClaim('paused'),
  wasSlow: (liveness) => liveness.expectSlowPeer(),
  bytes: (liveness, tick) => liveness.onBytesRead(1_024 * tick),
  trickle: (liveness, tick) => liveness.onBytesRead(1_023 * tick),
} satisfies Record<string, (liveness: Liveness, tick: number) => void>

/** Lists each change of the verdict with its time, for up to a minute. */
function verdictsOf({ first = ['pong'], each, isTrusted, ...facts }: Case): string {
  const liveness = new Liveness({ ...LIMITS, isTrusted: isTrusted ?? true })
  for (const event of first) EVENTS[event](liveness, 0)
  const changes: string[] = []
  for (let tick = 1, last = 'answering'; tick <= 600 && last !== 'silent'; tick++) {
    if (each !== undefined && tick <= 100) EVENTS[each](liveness, tick)
    liveness.tick(TICK_MS, 0)
    const verdict = liveness.judge({ peakMs: 0, awaitsEcho: false, input: 'read', ...facts })
    if (verdict !== last) changes.push(`${verdict} ${tick * TICK_MS}`)
    last = verdict
  }
  return changes.join(', ')
}

it.each<[string, Case, string]>([
  ['a peer sends nothing', {}, 'silent 1000'],
  ['a peer answers for ten seconds', { each: 'pong' }, 'silent 10900'],
  ['a peer sends data but has never answered', { first: ['wasSlow'], each: 'bytes' }, 'silent 1000'],
  ['a large frame arrives', { each: 'bytes' }, 'receiving 1000, silent 10800'],
  ['too few bytes arrive', { each: 'trickle' }, 'silent 1000'],
  ['data arrives while frames are held', { each: 'bytes', input: 'held' }, 'silent 1000'],
  ['data leaves for a live peer', { each: 'frame', awaitsEcho: true }, 'sending 1000, silent 10800'],
  ['data leaves for a dead peer', { awaitsEcho: true }, 'silent 1000'],
  ['data leaves while frames are held', { each: 'frame', awaitsEcho: true, input: 'held' }, 'slow 1000, silent 4000'],
  ['round trips take 250 ms', { peakMs: 250 }, 'silent 1000'],
  ['round trips take 600 ms', { peakMs: 600 }, 'distant 1000, silent 2400'],
  ['a node sends frames but no pong', { each: 'frame' }, 'slow 1000, silent 4000'],
  ['a client sends frames but no pong', { each: 'frame', isTrusted: false }, 'silent 1000'],
  ['the previous link was only slow', { first: ['pong', 'wasSlow'] }, 'slow 1000, silent 4000'],
  ['a node says that it has paused', { first: ['paused'] }, 'paused 1000, silent 16000'],
  ['a client says that it has paused', { each: 'paused', isTrusted: false }, 'silent 1000'],
  ['this node does not read the socket', { input: 'unread' }, 'unread 1000'],
])('%s', (_name, given, verdicts) => {
  expect(verdictsOf(given)).toBe(verdicts)
})

it('a late tick hurries the pong, but does not count as silence', () => {
  const liveness = new Liveness(LIMITS)
  liveness.tick(TICK_MS, 5_000)
  expect([liveness.needsOwnFrame(true), liveness.needsOwnFrame(false)]).toEqual([true, false])
  expect(liveness.judge({ peakMs: 0, awaitsEcho: false, input: 'read' })).toBe('answering')
})

it('the receiver of data pings every 300 ms, whatever its interval', () => {
  const liveness = new Liveness({ ...LIMITS, pingIntervalMs: 1_000 })
  const pings = [true, true, true, false].map((hasData) => {
    if (hasData) liveness.on('data')
    liveness.tick(TICK_MS, 0)
    return liveness.mustPingSender(TICK_MS)
  })
  expect(pings).toEqual([false, false, true, false])
})
