import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** Reads the manifests, sources and Markdown links that `package-checks.ts` needs. */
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
    readmes: listPages(root, '').map((path) => readPage(root, path)),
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

/** Tests and their support code are not published. */
function isTest(path) {
  return /\.test\.(?:ts|tsx|mjs)$/.test(path) || path.includes('/testing/') || path.startsWith('test/')
}

function readJson(path) {
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : undefined
}

/** Lists the Markdown files under `folder`, which is empty or ends in a slash. */
function listPages(root, folder) {
  return readdirSync(join(root, folder), { withFileTypes: true }).flatMap((entry) => {
    if (!entry.isDirectory()) return entry.name.endsWith('.md') ? [folder + entry.name] : []
    return /^(?:node_modules|dist|data|\.(?!github).*)$/.test(entry.name)
      ? []
      : listPages(root, `${folder}${entry.name}/`)
  })
}

/** Lists the relative links of a page, and whether their files and headings exist. */
function readPage(root, path) {
  const page = join(root, path)
  const links = Array.from(proseOf(page).matchAll(/\]\(([^)#:\s]*)(?:#([^)\s]+))?\)/g), ([, file, anchor]) => {
    const full = file === '' ? page : join(dirname(page), file)
    const exists =
      existsSync(full) && (anchor === undefined || !full.endsWith('.md') || anchorsOf(full).includes(anchor))
    return { target: anchor === undefined ? file : `${file}#${anchor}`, exists }
  })
  return { path, links }
}

function proseOf(page) {
  return readFileSync(page, 'utf8').replace(/^ *```[\s\S]*?^ *```/gm, '')
}

/** Names headings as GitHub does. */
function anchorsOf(page) {
  const headings = Array.from(proseOf(page).matchAll(/^#+ (.*)/gm), ([, heading]) => heading.toLowerCase())
  return headings.map((heading) => heading.replace(/[^\w -]/g, '').replaceAll(' ', '-'))
}
