import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** Reads the manifests, sources and README links that `package-checks.mjs` needs. */
export function readRepository(root) {
  const packagesDir = join(root, 'packages')
  const directories = readdirSync(packagesDir, { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => name)
    .sort()
  return {
    root,
    manifest: readJson(join(root, 'package.json')),
    tsconfig: readJson(join(root, 'tsconfig.json')),
    readmes: ['', 'packages/', 'test/', 'bench/'].flatMap((path) => readReadme(root, `${path}README.md`)),
    packages: directories.map((directory) => readPackage(packagesDir, directory)),
    otherFiles: ['tools', 'bench', 'test'].flatMap((name) => readSources(join(root, name), name)),
  }
}

function readPackage(packagesDir, directory) {
  const path = join(packagesDir, directory)
  return {
    directory,
    manifest: readJson(join(path, 'package.json')),
    tsconfig: readJson(join(path, 'tsconfig.json')),
    hasReadme: existsSync(join(path, 'README.md')),
    files: readSources(join(path, 'src'), 'src'),
  }
}

/** Reads the sources under `dir`. Their paths start with `label` and use `/` on every platform. */
function readSources(dir, label) {
  if (!existsSync(dir)) return []
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && /\.(ts|tsx|mjs|js)$/.test(entry.name))
    .map((entry) => join(entry.parentPath, entry.name))
    .map((full) => ({ path: `${label}${full.slice(dir.length).replaceAll('\\', '/')}`, full }))
    .filter(({ path }) => !/\/(?:node_modules|dist|\.data)\//.test(path))
    .sort((a, b) => (a.path < b.path ? -1 : 1))
    .map(({ path, full }) => ({ path, text: readFileSync(full, 'utf8'), isTest: isTest(path) }))
}

/** Tests, benchmarks and their support code are not published. */
function isTest(path) {
  return /\.(?:test|bench)\.(?:ts|tsx|mjs)$/.test(path) || path.includes('/testing/') || path.startsWith('test/')
}

function readJson(path) {
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : undefined
}

/** Lists the relative links of a README and whether their targets exist. */
function readReadme(root, path) {
  const full = join(root, path)
  if (!existsSync(full)) return []
  const text = readFileSync(full, 'utf8')
  const targets = [...text.matchAll(/\]\(([^)#:\s]+)\)/g)].map(([, target]) => target)
  return [{ path, links: targets.map((target) => ({ target, exists: existsSync(join(dirname(full), target)) })) }]
}
