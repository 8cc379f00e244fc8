import type { Plan } from './cases.ts'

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
 */
export function limitPerSec(plan: Pick<Plan, 'linksMbit' | 'mtu' | 'operation' | 'valueBytes'>, nodes: number) {
  const valuesPerSec = plan.linksMbit
    .slice(0, nodes)
    .map((mbit) => payloadBytesPerSec(mbit, plan.mtu) / plan.valueBytes)
  return valuesPerSec.reduce((sum, each) => sum + each) / (plan.operation === 'put' ? REPLICAS : 1)
}

/** The most puts a second that one leader can send to its followers. */
export function singleLeaderPerSec({ linksMbit, mtu, valueBytes }: Plan) {
  return payloadBytesPerSec(linksMbit[0]!, mtu) / valueBytes / (REPLICAS - 1)
}

export function bytesPerSec(mbitPerSec: number) {
  return (mbitPerSec * 1e6) / 8
}

function payloadBytesPerSec(mbitPerSec: number, mtu: number) {
  return (bytesPerSec(mbitPerSec) * (mtu - TCP_HEADER_BYTES)) / (mtu + ETHERNET_HEADER_BYTES)
}
