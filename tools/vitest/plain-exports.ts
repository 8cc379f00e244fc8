import type { Plugin } from 'vitest/config'

/**
 * Vitest turns each export into a getter on a dictionary, and calls it at every use of an import.
 * V8 cannot inline such calls, which slows the simulator. Once a module of ours has run, this plugin
 * replaces its getters with their values.
 */
export function plainExports(): Plugin {
  return {
    name: 'plain-exports',
    transform: {
      filter: { id: { include: /\/packages\/[^/]+\/src\/.*\.ts$/, exclude: /\.test\.ts$/ } },
      handler(code, id) {
        if (/^export (let|var) /m.test(code)) throw new Error(`${id} exports a variable. Export a function instead.`)
        return { code: `${code}\n;(${flatten})(__vite_ssr_exports__)`, map: null }
      },
    },
  }
}

function flatten(namespace: object) {
  for (const [name, value] of Object.entries(namespace)) {
    // In a cycle of imports, a value may not exist yet.
    if (value !== undefined) Object.defineProperty(namespace, name, { value })
  }
  // V8 gives a dictionary a fixed shape once it serves as a prototype.
  for (const _ in Object.create(namespace)) break
}
