import { Buffer } from 'node:buffer'
import { tryParseJson } from '@cordillera/router'
import type { NodeIdentity } from '@cordillera/rpc'

/** A guest sends one question after its hello, and gets one answer. */
export const GUEST: NodeIdentity = { clusterId: '', nodeId: 0, incarnation: 0 }

/** The first frame in each direction. It is JSON, so that later releases can add to it. */
export function encodeHello(identity: NodeIdentity): Buffer {
  return Buffer.from(JSON.stringify(identity))
}

export function tryDecodeHello(frame: Buffer): NodeIdentity | undefined {
  const hello = tryParseJson(frame) as NodeIdentity | undefined
  return [hello?.nodeId, hello?.incarnation].every(Number.isSafeInteger) ? hello : undefined
}
