import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { codeOnly, importsOf, linesWith, packageOf, withoutComments, withoutStrings } from '../build/source-text.mjs'
import {
  ADD_ON_FORMAT,
  bannedNames,
  IMPURE,
  inferredExports,
  layers,
  mayImport,
  PUBLISHED,
  packageName,
  tryPackageDirectory,
  walls,
} from './package-table.ts'
import type { Manifest, Package, Repository, SourceFile } from './repository.ts'

interface Problem {
  rule: string
  /** A path with an optional line number. */
  at: string
  detail: string
}

/** Checks the rules that the compiler and the linter do not enforce. */
export function* checkRepository(repository: Repository): Generator<Problem> {
  for (const one of repository.packages) {
    yield* checkManifest(one, repository)
    yield* checkReferences(one)
    yield* checkImports(one)
    yield* checkLayerTable(one)
    yield* checkLayers(one)
    yield* checkWalls(one)
    yield* checkUnusedDependencies(one)
    yield* checkIndex(one, repository)
    for (const file of one.files) yield* checkText(file, `packages/${one.directory}/${file.path}`, one.directory)
  }
  for (const file of repository.otherFiles) yield* checkText(file, file.path, undefined)
  yield* checkTopLevel(repository)
  yield* checkGitInstall(repository)
  yield* checkDecisionIndex(repository)
}

function* checkManifest({ directory, manifest, hasReadme }: Package, repository: Repository) {
  const at = `packages/${directory}/package.json`
  if (!(directory in mayImport))
    yield { rule: 'unknown-package', at, detail: 'add it to tools/checks/package-table.ts' }
  if (!hasReadme) yield { rule: 'readme', at: `packages/${directory}`, detail: 'README.md is missing' }
  if (manifest === undefined) {
    yield { rule: 'manifest', at, detail: 'missing' }
    return
  }
  const name = packageName(directory)
  if (manifest.name !== name) yield { rule: 'manifest', at, detail: `the name must be ${name}` }
  if (manifest.version !== repository.manifest.version) {
    yield { rule: 'version', at, detail: `${manifest.version} is not the repository's ${repository.manifest.version}` }
  }
  if (manifest.engines?.node !== repository.manifest.engines?.node) {
    yield { rule: 'version', at, detail: 'engines.node differs from the top-level package.json' }
  }
  const exported = Object.keys(manifest.exports ?? {})
  if (directory !== PUBLISHED && manifest.private !== true) yield { rule: 'manifest', at, detail: 'must be private' }
  if (directory !== PUBLISHED && exported.join() !== '.') {
    yield { rule: 'exports', at, detail: `exports must expose only ".", not ${exported.join(' ') || 'nothing'}` }
  }
  for (const [dependency, version] of Object.entries(dependenciesOf(directory, manifest))) {
    if (tryPackageDirectory(dependency) !== undefined && version !== manifest.version) {
      yield { rule: 'version', at, detail: `${dependency} must be "${manifest.version}", not "${version}"` }
    }
  }
}

/** The published package contains our other packages, so it lists them as `devDependencies`. */
function dependenciesOf(directory: string, manifest: Manifest | undefined) {
  return { ...manifest?.dependencies, ...(directory === PUBLISHED && manifest?.devDependencies) }
}

function* checkReferences({ directory, manifest, tsconfig }: Package) {
  const at = `packages/${directory}/tsconfig.json`
  const referenced = (tsconfig?.references ?? []).map(({ path }) => posix.basename(path))
  const depended = Object.keys(dependenciesOf(directory, manifest)).flatMap((name) => tryPackageDirectory(name) ?? [])
  for (const name of depended.filter((one) => !referenced.includes(one))) {
    yield { rule: 'references', at, detail: `${name} is a dependency but not referenced` }
  }
  for (const name of referenced.filter((one) => !depended.includes(one))) {
    yield { rule: 'references', at, detail: `${name} is referenced but not a dependency` }
  }
}

function* checkImports({ directory, files }: Package) {
  for (const file of files) {
    for (const { specifier, line } of importsOf(file.text)) {
      const at = `packages/${directory}/${file.path}:${line}`
      if (specifier.startsWith('.')) yield* checkRelativeImport(file, specifier, at)
      else if (specifier.startsWith('/')) yield { rule: 'import-path', at, detail: `${specifier} is an absolute path` }
      else yield* checkPackageImport(directory, file, specifier, at)
    }
  }
}

/** Returns the path's folder in `src/`, such as `log/`, or the name of a file at the top. */
function partOf(path: string) {
  return /^src\/([^/]+\/?)/.exec(path)?.[1]?.replace(/\.js$/, '.ts') ?? path
}

/** A folder that the table lacks would escape the order, and so would one that was renamed. */
function* checkLayerTable({ directory, files }: Package) {
  const listed = layers[directory]?.flat()
  if (listed === undefined) return
  const parts = new Set(files.filter(({ isTest }) => !isTest).map(({ path }) => partOf(path)))
  const at = 'tools/checks/package-table.ts'
  for (const part of parts.values().filter((one) => one.endsWith('/') && !listed.includes(one))) {
    yield { rule: 'layer-table', at, detail: `add ${part} to the layers of ${directory}` }
  }
  for (const part of listed.filter((one) => !parts.has(one))) {
    yield { rule: 'layer-table', at, detail: `${directory} has no src/${part}` }
  }
}

function* checkLayers({ directory, files }: Package) {
  const depthOf = (part: string) => layers[directory]?.findIndex((layer) => layer.includes(part)) ?? -1
  for (const file of files) {
    const from = partOf(file.path)
    if (depthOf(from) < 0) continue
    for (const { specifier, line } of importsOf(file.text).filter((one) => one.specifier.startsWith('.'))) {
      const to = partOf(targetOf(file, specifier))
      const descent = depthOf(to) - depthOf(from)
      if (to === from || descent > 0 || (descent < 0 && file.isTest)) continue
      const at = `packages/${directory}/${file.path}:${line}`
      yield { rule: 'import-layer', at, detail: `${from} may not import ${to}, which is not in a lower layer` }
    }
  }
}

function* checkWalls({ directory, files }: Package) {
  for (const [folder, forbidden] of Object.entries(walls[directory] ?? {})) {
    for (const file of files.filter(({ path }) => path.startsWith(folder))) {
      for (const { specifier, line } of importsOf(file.text)) {
        const target = packageOf(specifier)
        const at = `packages/${directory}/${file.path}:${line}`
        if (forbidden.includes(target)) yield { rule: 'import-wall', at, detail: `${folder} may not import ${target}` }
      }
    }
  }
}

/** Resolves a relative import to a path within the package. */
function targetOf(file: SourceFile, specifier: string) {
  return posix.join(posix.dirname(file.path), specifier)
}

function* checkRelativeImport(file: SourceFile, specifier: string, at: string) {
  const target = targetOf(file, specifier)
  if (!target.startsWith('src/')) {
    yield { rule: 'import-path', at, detail: `${specifier} leaves the package's src` }
  }
  if (!/\.(?:js|json)$/.test(specifier)) {
    yield { rule: 'import-path', at, detail: `${specifier} must end in .js` }
  }
  if (!file.isTest && /(?:\/testing\/|\.test\.js$)/.test(target)) {
    yield { rule: 'import-test', at, detail: `${specifier} is for tests and does not ship` }
  }
}

function* checkPackageImport(directory: string, file: SourceFile, specifier: string, at: string) {
  const target = tryPackageDirectory(packageOf(specifier))
  if (target === undefined) return
  if (specifier === `${packageName(target)}/testing`) {
    if (!file.isTest) yield { rule: 'import-test', at, detail: `${specifier} is for tests and does not ship` }
  } else if (specifier !== packageName(target)) {
    yield { rule: 'import-deep', at, detail: `${specifier} reaches past the exports of ${packageName(target)}` }
  }
  if (target === directory) {
    yield { rule: 'import-table', at, detail: 'a package must import its own files by relative paths' }
  } else if (!mayImport[directory]?.includes(target)) {
    yield { rule: 'import-table', at, detail: `${directory} may not import ${target}` }
  }
}

function* checkUnusedDependencies({ directory, manifest, files }: Package) {
  const at = `packages/${directory}/package.json`
  const declared = Object.keys(dependenciesOf(directory, manifest))
  const imports = files.filter(({ isTest }) => !isTest).flatMap(({ text }) => importsOf(text))
  const shipped = new Set(imports.map(({ specifier }) => packageOf(specifier)))
  // The bundle loads what the packages inside it import. The build checks that.
  const mustBeImported = directory === PUBLISHED ? declared.filter(tryPackageDirectory) : declared
  for (const name of mustBeImported.filter((one) => !shipped.has(one))) {
    yield { rule: 'dependency-unused', at, detail: `${name} is declared but no published file imports it` }
  }
}

/** An index names its exports, so that a new one shows in review, and each must have a user. */
function* checkIndex({ directory, files }: Package, repository: Repository) {
  const index = withoutComments(files.find(({ path }) => path === 'src/index.ts')?.text ?? '')
  const at = `packages/${directory}/src/index.ts`
  for (const line of linesWith(index, /\bexport (?:type )?\* from\b/)) {
    yield { rule: 'export-all', at: `${at}:${line}`, detail: 'name each export' }
  }
  if (directory === PUBLISHED) return
  const mention = new RegExp(`${packageName(directory)}'|\\b${directory}/(?:src|dist)/index\\b`)
  const users = [
    ...[...repository.packages.flatMap((one) => one.files), ...repository.otherFiles].filter(({ text }) =>
      mention.test(text),
    ),
    ...files.filter(({ text }) => /'\.[./]*\/index\.js'/.test(text)),
  ]
  const words = new Set([...inferredExports, ...users.flatMap(({ text }) => text.match(/\w+/g) ?? [])])
  for (const [list] of index.matchAll(/(?<=\bexport (?:type )?\{)[^}]*\}/g)) {
    for (const [name] of list.matchAll(/\w+(?=\s*[,}])/g).filter(([word]) => !words.has(word))) {
      yield { rule: 'export-unused', at, detail: `no package, tool or test imports ${name} from here` }
    }
  }
}

/** The linter cannot ban members of globals, and a comment can suppress its rules. */
const IMPURE_MEMBERS = [
  { pattern: /\bMath\s*\.\s*random\b/, detail: 'Math.random: use Random' },
  { pattern: /\bAbortSignal\s*\.\s*timeout\b/, detail: 'AbortSignal.timeout: use Clock' },
  { pattern: /\bAtomics\s*\.\s*wait/, detail: 'Atomics.wait blocks on real time' },
]
const FORBIDDEN_COMMENTS = [
  { pattern: /\/[/*]+\s*@ts-(?:ignore|nocheck)\b/, detail: 'do not suppress type errors' },
  {
    pattern: /\/[/*]+\s*biome-ignore(?:-all|-start)?\s+lint\/style\/noRestricted/,
    detail: 'do not suppress the rules on I/O and globals',
  },
]
const API_VALUES = /\b(?:import|export)\s+(?!type\b)[\w$*\s{},]+?from\s*'@cordillera\/api'/
const ADD_ON_NAMES = /\b(?:ETCD_(?:META_)?(?:KEYSPACE|SPANS?)|(?:en|de)codeEtcdValue)\b/
const VAGUE_TYPE = /\b(?:class|interface|type|enum)\s+\w*(?:Manager|Helper|Helpers|Util|Utils|Impl)\b/
/** The packages that write into data directories. */
const WRITES_DATA = /^packages\/(?:storage|node|runtime|cordillera)\/src\/(?!cli\/debug-bundle)/
/** nodemon follows the first four by default, and Vite reloads its pages for `.html`. */
const WATCHED_NAME =
  /(?<!(?:from|import) |(?:import|URL)\()['`](?!\/v1\/|ws\/|index\.js)[^'`\s]*\.(?:json|[cm]?js|ts|html)['`]/
const BARE_IMPORT = /(?<!loadLazily\(\s*\(\) =>\s+|typeof )\bimport\((?!'node:)/

function* checkText(file: SourceFile, path: string, directory: string | undefined) {
  if (directory !== undefined && directory !== 'console' && !file.isTest) {
    const detail = 'write loadLazily(() => import(…)): after an upgrade in place, the file is gone'
    for (const line of linesWith(withoutComments(file.text), BARE_IMPORT))
      yield { rule: 'lazy-load', at: `${path}:${line}`, detail }
  }
  if (WRITES_DATA.test(path) && /\.ts$/.test(path) && !file.isTest) {
    const detail = 'a file with this ending in a data directory makes watchers restart the application'
    for (const line of linesWith(withoutComments(file.text), WATCHED_NAME))
      yield { rule: 'watched-name', at: `${path}:${line}`, detail }
  }
  if (directory !== undefined && directory !== 'server' && !file.isTest) {
    const detail = 'use `import type`: only server may load typebox, which would slow open() down'
    for (const line of linesWith(file.text, API_VALUES)) yield { rule: 'import-table', at: `${path}:${line}`, detail }
  }
  for (const part of file.path.split(/[/.\-_]/).filter((word) => bannedNames.includes(word.toLowerCase()))) {
    yield { rule: 'name', at: path, detail: `"${part}" is too vague for a name` }
  }
  const code = codeOnly(file.text)
  const isBelowAddOn = directory !== undefined && directory !== 'etcd' && !mayImport[directory]?.includes('etcd')
  if (isBelowAddOn && !file.isTest && !ADD_ON_FORMAT.includes(path)) {
    const detail = `the etcd API is an add-on; use a neutral rule from ${ADD_ON_FORMAT[0]}`
    for (const line of linesWith(code, ADD_ON_NAMES)) yield { rule: 'add-on', at: `${path}:${line}`, detail }
  }
  const mustBePure = directory !== undefined && !IMPURE.includes(directory) && !file.isTest
  for (const { pattern, detail } of mustBePure ? IMPURE_MEMBERS : []) {
    for (const line of linesWith(code, pattern)) yield { rule: 'impure', at: `${path}:${line}`, detail }
  }
  for (const line of linesWith(code, VAGUE_TYPE)) {
    yield { rule: 'name', at: `${path}:${line}`, detail: 'Manager, Helper, Util and Impl are too vague for a name' }
  }
  const commented = withoutStrings(file.text)
  for (const { pattern, detail } of FORBIDDEN_COMMENTS) {
    for (const line of linesWith(commented, pattern)) yield { rule: 'switched-off', at: `${path}:${line}`, detail }
  }
}

/** The pages that users of the package get. */
const PACKED = /^packages\/cordillera\/(?:README\.md|CHANGELOG\.md|LICENSE|(?:docs|deploy|examples)\b)/

function* checkTopLevel({ tsconfig, readmes, packages }: Repository) {
  const map = readmes.find(({ path }) => path === 'packages/README.md')?.links ?? []
  const referenced = (tsconfig?.references ?? []).map(({ path }) => posix.basename(path))
  for (const { directory } of packages) {
    if (!referenced.includes(directory)) {
      yield { rule: 'references', at: 'tsconfig.json', detail: `packages/${directory} is not referenced` }
    }
    if (!map.some(({ target }) => target === `${directory}/README.md`)) {
      yield { rule: 'readme', at: 'packages/README.md', detail: `the map does not link ${directory}/README.md` }
    }
  }
  for (const { path, links } of readmes) {
    for (const { target, exists } of links) {
      if (!exists) yield { rule: 'link', at: path, detail: `${target} does not exist` }
      const file = target.startsWith('#') ? path : posix.join(posix.dirname(path), target)
      if (PACKED.test(path) && !PACKED.test(file)) {
        yield { rule: 'link', at: path, detail: `${target} is not in the published package; name it without a link` }
      }
    }
  }
  yield* checkExternalVersions(packages)
}

/** npm reads these from the top level of a git URL, before the published package takes its place. */
const READ_BEFORE_BUILD = [
  'name',
  'dependencies',
  'optionalDependencies',
  'peerDependencies',
  'peerDependenciesMeta',
] as const

function* checkGitInstall({ manifest, packages }: Repository) {
  const published = packages.find(({ directory }) => directory === PUBLISHED)?.manifest
  if (published === undefined) return
  for (const field of READ_BEFORE_BUILD.filter((one) => !isDeepStrictEqual(manifest[one], published[one]))) {
    const detail = `copy "${field}" from packages/${PUBLISHED}/package.json, and run npm install`
    yield { rule: 'git-install', at: 'package.json', detail }
  }
}

const DECISION_INDEX = 'packages/DECISIONS.md'
const DECISION = /^packages\/[^/]+\/decisions\//

function* checkDecisionIndex({ readmes }: Repository) {
  const links = readmes.find(({ path }) => path === DECISION_INDEX)?.links ?? []
  const listed = new Set(links.map(({ target }) => posix.join('packages', target)))
  for (const { path } of readmes) {
    if (DECISION.test(path) && !listed.has(path)) {
      yield { rule: 'decision', at: path, detail: `list it in ${DECISION_INDEX}` }
    }
  }
}

/** Different version ranges could load two copies of an external package. */
function* checkExternalVersions(packages: Package[]) {
  const first = new Map<string, { directory: string; range: string }>()
  for (const { directory, manifest } of packages) {
    for (const [name, range] of Object.entries(manifest?.dependencies ?? {})) {
      const known = first.get(name)
      if (known === undefined) first.set(name, { directory, range })
      else if (known.range !== range) {
        const detail = `${name} is "${range}" here and "${known.range}" in ${known.directory}`
        yield { rule: 'version', at: `packages/${directory}/package.json`, detail }
      }
    }
  }
}
