import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'rolldown'
import { dts } from 'rolldown-plugin-dts'
import { licensesOf } from './licenses.mjs'

/**
 * Bundles the `cordillera` package, and writes its entry points. Only the declarations need `tsc`,
 * which takes most of a build's time. `npm start` leaves them out with `--no-types`.
 * See `packages/cordillera/decisions/0013-the-library-is-bundled.md`.
 */
const root = fileURLToPath(new URL('../../packages/cordillera', import.meta.url))
const dist = join(root, 'dist')
const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))

/** These take milliseconds to load, and a plain `open()` needs none of them. */
const LAZY = ['pino', 'ws', 'node:child_process', 'node:crypto', 'node:http', 'node:https', 'node:tls']

/**
 * Bun answers `require('ws')` with an imitation that hides the socket, so it must load the package
 * by its path. `createRequire` keeps an application's bundler from following that path.
 */
const LOAD_WS = `process.versions.bun
  ? ((load) => load(load.resolve('ws/package.json').replace(/package.json$/, 'index.js')))(
      process.getBuiltinModule('node:module').createRequire(__filename))
  : require('ws')`

/** The first use of a lazy module loads it and replaces the proxy, so later uses cost nothing. */
const lazyRequires = {
  name: 'lazy-requires',
  renderChunk: (code) =>
    code.replace(/^let ([\w$]+) = (require\("([^"]+)"\));$/gm, (line, name, load, id) =>
      // A default import is converted at once, so it cannot wait.
      LAZY.includes(id) && !code.includes(`__toESM(${name}`)
        ? `let ${name} = new Proxy({}, { get: (_, key) => (${name} = ${id === 'ws' ? LOAD_WS : load})[key] });`
        : line,
    ),
}

/** The hot path crosses files of the bundle, so their constant exports must not be getters. */
const plainExports = {
  name: 'plain-exports',
  generateBundle(_, chunks) {
    const getters = /^Object\.defineProperty\(exports, "([\w$]+)", \{[^{]+\{\s+return ([\w$]+);\s+\}\s+\}\);$/gm
    for (const chunk of Object.values(chunks)) {
      const { code } = chunk
      const variables = new Set(Array.from(code.matchAll(/^let ([\w$]+)/gm), ([, name]) => name))
      chunk.code = code.replace(getters, (getter, name, local) =>
        variables.has(local) ? getter : `exports.${name} = ${local};`,
      )
    }
  },
}

/** One character beyond ASCII makes Node.js decode and parse a whole file more slowly. */
const asciiOnly = {
  name: 'ascii-only',
  generateBundle(_, chunks) {
    const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
    for (const chunk of Object.values(chunks)) chunk.code = chunk.code.replace(/[\u0080-\uffff]/g, escaped)
  },
}

/** A member of a class in the compiler's declarations, with its docstring. */
const MEMBER =
  /^ {4}(?:\/\*\*(?:(?!\*\/)[\s\S])*\*\/\n {4})?(?:readonly |static )*([^\s/*}]).*(?:\n(?: {5}| {4}\}).*)*\n/gm

/**
 * Keeps the engine's types out of the published declarations. It drops the members that implement
 * `abstract-level` (`_put`), and those whose docstring starts with "Internal". Our own packages
 * need them, so the compiler's `stripInternal` cannot do this.
 */
const withoutInternals = {
  name: 'without-internals',
  transform: {
    order: 'pre',
    filter: { id: /database.dist.*\.d\.ts$/ },
    handler: (code) =>
      code.replace(MEMBER, (member, first) => {
        if (first !== '_' && !/^ {4}\/\*\*[\s*]*Internal\b/.test(member)) return member
        return /^ {4}constructor\(/m.test(member) ? '    protected constructor();\n' : ''
      }),
  },
}

/** The console is the exception, because `console.mjs` generates its module. */
const fromSources = {
  name: 'from-sources',
  resolveId: {
    filter: { id: /^@cordillera\/(?!console$)/ },
    handler: (id) => join(root, '..', id.slice('@cordillera/'.length), 'src/index.ts'),
  },
}

/** `cordillera` and its subpaths, such as `cordillera/keyv`, by the name of their file in `dist`. */
const libraries = Object.keys(manifest.exports)
  .filter((path) => path !== './package.json')
  .map((path) => (path === '.' ? 'index' : path.slice('./'.length)))
const programs = { bin: 'src/cli/main.ts', 'process-main': 'src/cli/process-main.ts' }
const packageOf = (id) => /^(?:@[^/]+\/)?[^/]*/.exec(id)[0]
const external = (id) => packageOf(id) in { ...manifest.dependencies, ...manifest.peerDependencies }

// turbo restores its cache over the chunks of other builds, so `npm run release` runs this again.
rmSync(join(dist, 'bundle'), { recursive: true, force: true })
// One build, so that all entry points share one copy of each class.
const { output } = await build({
  cwd: root,
  input: { ...Object.fromEntries(libraries.map((name) => [name, `src/${name}.ts`])), ...programs },
  platform: 'node',
  external,
  // This entry point leaves out the optional native addon.
  resolve: { alias: { msgpackr: fileURLToPath(new URL('index.js', import.meta.resolve('msgpackr'))) } },
  plugins: [fromSources, lazyRequires, plainExports, asciiOnly],
  output: {
    dir: join(dist, 'bundle'),
    format: 'cjs',
    strict: true,
    exports: 'named',
    comments: false,
    entryFileNames: '[name].cjs',
    chunkFileNames: '[name]-[hash].cjs',
    // Jest cannot run `import()` by default.
    dynamicImportInCjs: false,
  },
})

const chunks = output.filter((file) => file.type === 'chunk')
const write = (name, text) => writeFileSync(join(dist, name), text)
for (const name of libraries) {
  const names = chunks.find(({ fileName }) => fileName === `${name}.cjs`).exports
  // The variable keeps Node.js from scanning the whole bundle for the names of its exports.
  write(`${name}.cjs`, `const library = require('./bundle/${name}.cjs')\nmodule.exports = library\n`)
  write(`${name}.js`, `import library from './${name}.cjs'\nexport const { ${names.join(', ')} } = library\n`)
}
for (const name of Object.keys(programs)) write(`${name}.js`, `import './bundle/${name}.cjs'\n`)
write('bundle/LICENSES.txt', licensesOf(chunks.flatMap(({ moduleIds }) => moduleIds)))

if (!process.argv.includes('--no-types')) {
  rmSync(join(dist, 'types'), { recursive: true, force: true })
  await build({
    cwd: root,
    input: Object.fromEntries(libraries.map((name) => [`${name}.d`, `dist/${name}.d.ts`])),
    platform: 'node',
    external,
    plugins: [withoutInternals, dts({ dtsInput: true, emitDtsOnly: true, sideEffects: true, tsconfig: false })],
    checks: { pluginTimings: false },
    output: { dir: join(dist, 'types') },
  })
  // TypeScript would object that CommonJS cannot load an ES module, but only types are loaded.
  for (const name of libraries) write(`types/${name}.d.cts`, `// ${'@ts-ignore'}\nexport * from './${name}.js'\n`)
}
