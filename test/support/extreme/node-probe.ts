// Loaded into a node with `--import`. It adds two kinds of lines to the node's output.

import { readdirSync, writeSync } from 'node:fs'
import { createRequire } from 'node:module'
import type * as base from '@cordillera/base'
import type * as rpc from '@cordillera/rpc'
import { ROOT } from '../../../tools/paths.ts'

// The classes come from the bundle's chunks, because an unbundled node takes seconds longer to start.
const bundle = new URL('packages/cordillera/dist/bundle/', ROOT)
const chunks = readdirSync(bundle).filter((name) => /^(core|engine)-.*\.cjs$/.test(name))
const exported = chunks.flatMap((name) =>
  Object.values<{ name?: string } | undefined>(createRequire(bundle)(`./${name}`)),
)
const InvariantViolation = exported.find(
  (value) => value?.name === 'InvariantViolation',
) as typeof base.InvariantViolation
const RpcEndpoint = exported.find((value) => value?.name === 'RpcEndpoint') as typeof rpc.RpcEndpoint

const print = (line: object) => writeSync(1, `${JSON.stringify(line)}\n`)

// Every broken assertion, also one that a `catch` drops.
InvariantViolation.observers.add(({ stack }) => print({ level: 'error', event: 'assertion-broken', stack }))

// The name and the request schema of every call that is open to clients.
const { handle } = RpcEndpoint.prototype
RpcEndpoint.prototype.handle = function (call, handler) {
  const { name, request, allowed, needs } = call
  if (allowed === 'all-clients' || needs !== undefined) print({ event: 'client-call', name, request })
  Reflect.apply(handle, this, [call, handler])
}
