// Loaded into a node with `--import`. It adds two kinds of lines to the node's output.

import { readdirSync, writeSync } from 'node:fs'
import { createRequire } from 'node:module'
import { ROOT } from '../../../tools/paths.js'

// The classes come from the bundle's chunks, because an unbundled node takes seconds longer to start.
const bundle = new URL('packages/cordillera/dist/bundle/', ROOT)
const chunks = readdirSync(bundle).filter((name) => /^(core|engine)-.*\.cjs$/.test(name))
const exported = chunks.flatMap((name) => Object.values(createRequire(bundle)(`./${name}`)))
const InvariantViolation = exported.find((value) => value?.name === 'InvariantViolation')
const RpcEndpoint = exported.find((value) => value?.name === 'RpcEndpoint')

const print = (line) => writeSync(1, `${JSON.stringify(line)}\n`)

// Every broken assertion, also one that a `catch` drops.
InvariantViolation.observers.add(({ stack }) => print({ level: 'error', event: 'assertion-broken', stack }))

// The name and the request schema of every call that is open to clients.
const { handle } = RpcEndpoint.prototype
RpcEndpoint.prototype.handle = function (call, handler) {
  const { name, request, allowed, needs } = call
  if (allowed === 'all-clients' || needs !== undefined) print({ event: 'client-call', name, request })
  handle.call(this, call, handler)
}
