import { fail } from 'node:assert'

/** @import { OutputChunk, Plugin } from 'rolldown' */

const REQUIRED_CHUNK = /^const (require_\w+) = require\("\.\/(.+)"\);$/gm
const GETTER =
  /^Object\.defineProperty\(exports, "([\w$]+)", \{\s+enumerable: true,\s+get: function\(\) \{\s+return ([\w$]+);/gm

/**
 * Makes each chunk read its imports from the named chunks once, when it loads. The bundler would
 * call a getter for every use, such as each `assert`, which slows every hot path.
 * @param {string[]} names
 * @returns {Plugin}
 */
export function bindImports(names) {
  return {
    name: 'bind-imports',
    generateBundle(_, bundle) {
      const chunks = Object.values(bundle).filter((file) => file.type === 'chunk')
      const sources = chunks.filter(({ name }) => names.includes(name))
      const constants = new Map(sources.map((source) => [source.fileName, constantsOf(source)]))
      for (const chunk of chunks) {
        for (const [line, variable, fileName = ''] of chunk.code.matchAll(REQUIRED_CHUNK)) {
          const exported = constants.get(fileName)
          if (exported === undefined) continue
          if (loadedBy(fileName, chunks).has(chunk.fileName)) fail(`${chunk.fileName} and ${fileName} load each other.`)
          const bindings = new Set()
          const use = new RegExp(String.raw`\b${variable}\.([\w$]+)`, 'g')
          const code = chunk.code.replace(use, (text, name) => {
            if (!exported.has(name)) return text
            bindings.add(`${name}: ${variable}$${name}`)
            return `${variable}$${name}`
          })
          chunk.code = code.replace(line, () => `${line}\nconst { ${[...bindings].join(', ')} } = ${variable};`)
        }
      }
    },
  }
}

/**
 * The exports that have their final value once the chunk has loaded.
 * @param {OutputChunk} chunk
 */
function constantsOf({ code, fileName }) {
  const declared = code.matchAll(/^(?:(?:const|class|(?:async )?function\*?) ([\w$]+)|var ([\w$]+) = class\b)/gm)
  const locals = new Set(Array.from(declared, ([, name, ofClass]) => name ?? ofClass))
  const names = Array.from(code.matchAll(GETTER)).flatMap(([, name, local]) => (locals.has(local) ? [name] : []))
  if (names.length === 0) fail(`${fileName} has no getters. If the bundler has stopped using them, delete this plugin.`)
  return new Set(names)
}

/**
 * @param {string} fileName
 * @param {OutputChunk[]} chunks
 */
function loadedBy(fileName, chunks) {
  const loaded = new Set([fileName])
  for (const name of loaded) for (const next of chunks.find((c) => c.fileName === name)?.imports ?? []) loaded.add(next)
  return loaded
}
