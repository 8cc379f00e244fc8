import { hottestFraction } from './key-choice.js'

const REPLICAS = 3
const ETHERNET_HEADER_BYTES = 14
/** IPv4, and TCP with timestamps. */
const TCP_HEADER_BYTES = 52

/**
 * The most operations a second that the links of the first `nodes` allow, with perfect placement.
 * It counts only values and packet headers, so no real system quite reaches it.
 *
 * - A put enters three nodes, and leaves only two times, so the inward direction is the limit.
 * - A get leaves one node.
 * - Over HTTP, a value crosses one more link each way, unless the gateway is also the leader.
 * - One key has one leader, whose link must carry all copies that the key sends.
 */
export function limitPerSec(plan, nodes) {
  const valuesPerSec = plan.linksMbit
    .slice(0, nodes)
    .map((mbit) => payloadBytesPerSec(mbit, plan.mtu) / plan.valueBytes)
  const isPut = plan.operation === 'put'
  const crossings = (isPut ? REPLICAS : 1) + (plan.via === 'http' ? 1 - 1 / nodes : 0)
  const ofAllLinks = valuesPerSec.reduce((sum, each) => sum + each) / crossings
  const ofHottestKey = Math.max(...valuesPerSec) / (isPut ? REPLICAS - 1 : 1) / hottestFraction(plan)
  return Math.min(ofAllLinks, ofHottestKey)
}

export function bytesPerSec(mbitPerSec) {
  return (mbitPerSec * 1e6) / 8
}

function payloadBytesPerSec(mbitPerSec, mtu) {
  return (bytesPerSec(mbitPerSec) * (mtu - TCP_HEADER_BYTES)) / (mtu + ETHERNET_HEADER_BYTES)
}
