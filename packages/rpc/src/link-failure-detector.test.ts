import { expect, it } from 'vitest'
import { LinkFailureDetector, type LinkTickState } from './link-failure-detector.js'

const TICK_MS = 100
const LIMITS = { pingIntervalMs: 300, silentMs: 1_000, isTrusted: true }

interface Case extends Partial<LinkTickState> {
  readonly isTrusted?: false
  /** Events at time 0. By default, the last pong. */
  readonly first?: readonly Event[]
  /** An event before each tick of the first ten seconds. */
  readonly each?: Event
}

type Event = keyof typeof EVENTS
const EVENTS = {
  pong: (detector) => detector.on('pong'),
  frame: (detector) => detector.on('frame'),
  paused: (detector) => detector.onClaim('paused'),
  wasSlow: (detector) => detector.expectSlowPeer(),
  bytes: (detector, tick) => detector.onBytesRead(1_024 * tick),
  trickle: (detector, tick) => detector.onBytesRead(1_023 * tick),
} satisfies Record<string, (detector: LinkFailureDetector, tick: number) => void>

/** Lists each change of the verdict with its time, for up to a minute. */
function verdictsOf({ first = ['pong'], each, isTrusted, ...facts }: Case): string {
  const detector = new LinkFailureDetector({ ...LIMITS, isTrusted: isTrusted ?? true })
  for (const event of first) EVENTS[event](detector, 0)
  const changes: string[] = []
  for (let tick = 1, last = 'answering'; tick <= 600 && last !== 'silent'; tick++) {
    if (each !== undefined && tick <= 100) EVENTS[each](detector, tick)
    detector.tick(TICK_MS, 0)
    const verdict = detector.judge({ peakMs: 0, awaitsEcho: false, input: 'read', ...facts })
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

it('a late tick sends the pong sooner, but does not count as silence', () => {
  const detector = new LinkFailureDetector(LIMITS)
  detector.tick(TICK_MS, 5_000)
  expect([detector.needsOwnFrame(true), detector.needsOwnFrame(false)]).toEqual([true, false])
  expect(detector.judge({ peakMs: 0, awaitsEcho: false, input: 'read' })).toBe('answering')
})

it('the receiver of data pings every 300 ms, whatever its interval', () => {
  const detector = new LinkFailureDetector({ ...LIMITS, pingIntervalMs: 1_000 })
  const pings = [true, true, true, false].map((hasData) => {
    if (hasData) detector.on('data')
    detector.tick(TICK_MS, 0)
    return detector.mustPingSender(TICK_MS)
  })
  expect(pings).toEqual([false, false, true, false])
})
