import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

export type Repository = ReturnType<typeof readRepository>
export type Package = ReturnType<typeof readPackage>
export type SourceFile = Package['files'][number]

export interface Manifest {
  name?: string
  version?: string
  private?: boolean
  engines?: { node?: string }
  exports?: Record<string, unknown>
  dependencies?: Record<string, string>
  optionalDependencies?: Record<string, string>
  peerDependencies?: Record<string, string>
  peerDependenciesMeta?: Record<string, unknown>
  devDependencies?: Record<string, string>
}

interface Tsconfig {
  references?: { path: string }[]
}

/** Reads the manifests, sources and Markdown links that `package-checks.ts` needs. */
export function readRepository(root: string) {
  const packagesDir = join(root, 'packages')
  const directories = readdirSync(packagesDir, { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => name)
    .sort()
  return {
    root,
    manifest: readJson<Manifest>(join(root, 'package.json'))!,
    tsconfig: readJson<Tsconfig>(join(root, 'tsconfig.json')),
    readmes: listPages(root, '').map((path) => readPage(root, path)),
    packages: directories.map((directory) => readPackage(packagesDir, directory)),
    otherFiles: ['tools', 'bench', 'test', 'packages/raft-core/examples'].flatMap((name) =>
      readSources(join(root, name), name),
    ),
  }
}

function readPackage(packagesDir: string, directory: string) {
  const path = join(packagesDir, directory)
  return {
    directory,
    manifest: readJson<Manifest>(join(path, 'package.json')),
    tsconfig: readJson<Tsconfig>(join(path, 'tsconfig.json')),
    hasReadme: existsSync(join(path, 'README.md')),
    files: readSources(join(path, 'src'), 'src'),
  }
}

/** Reads the sources under `dir`. Their paths start with `label` and use `/` on every platform. */
function readSources(dir: string, label: string) {
  if (!existsSync(dir)) return []
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && /\.(ts|tsx|mjs|js)$/.test(entry.name))
    .map((entry) => join(entry.parentPath, entry.name))
    .map((full) => ({ path: `${label}${full.slice(dir.length).replaceAll('\\', '/')}`, full }))
    .filter(({ path }) => !/\/(?:node_modules|dist|\.data)\//.test(path))
    .sort((a, b) => (a.path < b.path ? -1 : 1))
    .map(({ path, full }) => ({ path, text: readFileSync(full, 'utf8'), isTest: isTest(path) }))
}

/** Tests and their support code are not published. */
function isTest(path: string) {
  return /\.test\.(?:ts|tsx|mjs)$/.test(path) || path.includes('/testing/') || path.startsWith('test/')
}

function readJson<T>(path: string): T | undefined {
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : undefined
}

/** Lists the Markdown files under `folder`, which is empty or ends in a slash. */
function listPages(root: string, folder: string): string[] {
  return readdirSync(join(root, folder), { withFileTypes: true }).flatMap((entry) => {
    if (!entry.isDirectory()) return entry.name.endsWith('.md') ? [folder + entry.name] : []
    return /^(?:node_modules|dist|data|\.(?!github).*)$/.test(entry.name)
      ? []
      : listPages(root, `${folder}${entry.name}/`)
  })
}

/** Lists the relative links of a page, and whether their files and headings exist. */
function readPage(root: string, path: string) {
  const page = join(root, path)
  const links = Array.from(proseOf(page).matchAll(/\]\(([^)#:\s]*)(?:#([^)\s]+))?\)/g), ([, file, anchor]) => {
    const full = file === '' ? page : join(dirname(page), file!)
    const exists =
      existsSync(full) && (anchor === undefined || !full.endsWith('.md') || anchorsOf(full).includes(anchor))
    return { target: anchor === undefined ? file! : `${file}#${anchor}`, exists }
  })
  return { path, links }
}

function proseOf(page: string) {
  return readFileSync(page, 'utf8').replace(/^ *```[\s\S]*?^ *```/gm, '')
}

/** Names headings as GitHub does. */
function anchorsOf(page: string) {
  const headings = Array.from(proseOf(page).matchAll(/^#+ (.*)/gm), ([, heading]) => heading!.toLowerCase())
  return headings.map((heading) => heading.replace(/[^\w -]/g, '').replaceAll(' ', '-'))
}
