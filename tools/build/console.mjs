import { createHash } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { extname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { gzipSync } from 'node:zlib'
import { build } from 'rolldown'
import { licensesOf } from './licenses.mjs'

/** Builds the web console into the module that `packages/console/src/index.ts` declares. */
const root = fileURLToPath(new URL('../../packages/console', import.meta.url))
/** @param {string} path */
const read = (path) => readFileSync(join(root, 'src', path), 'utf8')
/**
 * @param {string} text
 * @param {'base64' | 'hex'} encoding
 */
const sha256 = (text, encoding) => createHash('sha256').update(text).digest(encoding)

/** @type {Record<string, string>} */
const TYPES = {
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.svg': 'image/svg+xml',
  '.txt': 'text/plain',
}

const { output } = await build({
  cwd: root,
  input: 'src/main.tsx',
  platform: 'browser',
  tsconfig: false,
  resolve: {
    // The rest of `base` needs Node.js.
    alias: { '@cordillera/base': join(root, '../base/src/portable.ts') },
    extensionAlias: { '.js': ['.ts', '.tsx', '.js'] },
  },
  transform: { jsx: { runtime: 'automatic' }, define: { 'process.env.NODE_ENV': '"production"' } },
  // "use client" means nothing outside server components.
  onLog: (level, log, report) => log.code === 'MODULE_LEVEL_DIRECTIVE' || report(level, log),
  write: false,
  // The policy allows one script.
  output: { minify: true, comments: false, codeSplitting: false },
})
const [{ code: script, moduleIds }] = output
const style = [
  readFileSync(fileURLToPath(import.meta.resolve('uplot/dist/uPlot.min.css')), 'utf8'),
  ...['base', 'shell', 'parts', 'pages', 'rebalance'].map((name) => read(`styles/${name}.css`)),
].join('\n')

const integrity = `sha256-${sha256(script, 'base64')}`
const scriptName = `console.${sha256(script, 'hex').slice(0, 10)}.js`
const styleName = `console.${sha256(style, 'hex').slice(0, 10)}.css`
const texts = {
  'index.html': read('index.html')
    .replace('src="main.tsx"', `src="${scriptName}" integrity="${integrity}"`)
    .replace('href="styles"', `href="${styleName}"`),
  [scriptName]: script,
  [styleName]: style,
  'icon.svg': read('icon.svg'),
  'licenses.txt': licensesOf(moduleIds),
}
const files = Object.entries(texts).map(([name, text]) => ({
  name,
  type: `${TYPES[extname(name)]}; charset=utf-8`,
  gzipBase64: gzipSync(text, { level: 9 }).toString('base64'),
}))

// The script is named by its hash, because 'self' would allow any stored value under /v1/kv/.
const policy = [
  "default-src 'none'",
  `script-src '${integrity}'`,
  ...['style-src', 'img-src', 'connect-src'].map((name) => `${name} 'self'`),
  ...['base-uri', 'form-action', 'frame-ancestors'].map((name) => `${name} 'none'`),
].join('; ')

const exported = Object.entries({ policy, files }).map(
  ([name, value]) => `export const ${name} = ${JSON.stringify(value)}\n`,
)
mkdirSync(join(root, 'dist'), { recursive: true })
writeFileSync(join(root, 'dist/index.js'), exported.join(''))
