import type { RangeRequest } from '@cordillera/rpc'
import { range, type Sent, type setUp, values } from './recorded-calls.js'

export const halves = [range({ rangeId: 5, end: 'm' }), range({ rangeId: 6, start: 'm' })]

/** Makes `node` the settled leader of range 5. */
export function settleOn(s: ReturnType<typeof setUp>, node: number): void {
  s.ranges.learnLeader(5, node)
  settle(s, 'a')
}

/** Makes node 1 the settled leader of every range that holds one of `keys`. */
export function settle(s: ReturnType<typeof setUp>, ...keys: string[]): void {
  for (const key of keys) {
    s.get(key)
    s.clock.turn()
    s.calls.last.reply(values(s.calls.last.request))
    s.clock.turn()
  }
  s.calls.sent.length = 0
}

export const nodesOf = (sent: Sent[]): number[] => sent.map(({ node }) => node)

/** True for the request of a `SlowLeaderCheck`. */
export function isCheck(request: RangeRequest): boolean {
  return request.kind === 'read' && request.keys.length === 0
}
