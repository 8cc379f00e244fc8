import Module from 'node:module'
import { PROTOCOL_REHEARSAL } from '@cordillera/base'

// With `node --import`, this makes the bundle play its successor, which has a later protocol. Its
// name ends with `-dev`, because a release refuses the directories of a build between releases.
const RELEASE = /^const release = \{[^}]*\}/m
const loader = Module.prototype as Module & { _compile(code: string, file: string, ...rest: unknown[]): unknown }
const compile = loader._compile
loader._compile = function (code, file, ...rest) {
  const next = `const release = { name: '99.0.0-dev', newest: ${PROTOCOL_REHEARSAL} }`
  return compile.call(this, file.includes('bundle') ? code.replace(RELEASE, next) : code, file, ...rest)
}
