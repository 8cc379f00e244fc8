import { readdirSync, readFileSync } from 'node:fs'
import { type ESTree, parseSync } from 'rolldown/utils'

const PACKAGE = new URL('../../packages/cordillera/', import.meta.url)
const TYPES = new URL('dist/types/', PACKAGE)

interface Declaration {
  /** The text before the members. Each overload of a function is one line. */
  head: string
  readonly doc: string
  readonly members: { readonly name: string; readonly signatures: string[]; readonly doc: string }[]
}

/** Describes every export, with the signatures and docstrings of the published declarations. */
export function libraryReference(): string {
  const declarations = new Map<string, Declaration>()
  for (const file of readdirSync(TYPES).filter((name) => name.endsWith('.d.ts'))) readDeclarations(file, declarations)
  // Readers look for these methods on the database, after its properties.
  const { members } = declarations.get('Cordillera')!
  const shared = declarations.get('KeyValueMethods')!.members.splice(0)
  members.splice(members.findLastIndex(({ name }) => name.startsWith('get ')) + 1, 0, ...shared)
  const shown = new Set<string>()
  const mentioned = new Set<string>()

  function sectionOf(name: string): string {
    shown.add(name)
    const { head, doc, members } = declarations.get(name)!
    const words = [head, ...members.flatMap(({ signatures }) => signatures)].join(' ').match(/\b[A-Z]\w+/g)
    const types = [...new Set(words)].filter((word) => word !== name && declarations.has(word))
    for (const type of types) mentioned.add(type)
    const items = members.map(({ signatures, doc }) => {
      const lines = [...abridged(signatures).map((one) => `\`${one}\``), ...(doc === '' ? [] : [markdownOf(doc)])]
      return `- ${lines.join('\\\n').replace(/\n(?!\n)/g, '\n  ')}`
    })
    const list = items.length === 0 ? '' : paragraphs(head.startsWith('class') ? 'Members:' : '', items.join('\n'))
    const links = types.length === 0 ? '' : `See also ${linksTo(types)}.`
    // The head of a plain interface would only repeat the heading.
    const declaration = head === `interface ${name}` ? '' : `\`\`\`ts\n${head}\n\`\`\``
    return paragraphs(`### ${name}`, declaration, markdownOf(doc), list, links)
  }

  const { exports } = JSON.parse(readFileSync(new URL('package.json', PACKAGE), 'utf8'))
  const entries = Object.keys(exports)
    .filter((path) => path !== './package.json')
    .map((path) => {
      const all = exportsOf(path === '.' ? 'index.d.ts' : `${path}.d.ts`)
      const own = all.filter(({ name }) => declarations.has(name))
      const aliases = all.filter(({ name, local }) => !declarations.has(name) && declarations.has(local))
      const foreign = all.filter((one) => !own.includes(one) && !aliases.includes(one))
      // Functions come first, then classes, then the other types.
      const rankOf = (name: string): number =>
        ['class', 'function'].findIndex((kind) => declarations.get(name)!.head.startsWith(kind))
      const names = [...new Set(own.map(({ name }) => name))].sort((a, b) => rankOf(b) - rankOf(a) || (a < b ? -1 : 1))
      const reexported = wrapped(foreign.map(({ name }) => `\`${name}\``))
      return paragraphs(
        `## Exports of \`cordillera${path.slice(1)}\``,
        linksTo(names),
        ...aliases.map(({ name, local }) => `\`${name}\` is another name for ${linksTo([local])}.`),
        reexported && `These types come unchanged from \`classic-level\`:\n${reexported}.`,
        ...names.map(sectionOf),
      )
    })
  // `sectionOf` adds to the set while this loop runs.
  const supporting = new Map<string, string>()
  for (const name of mentioned) if (!shown.has(name)) supporting.set(name, sectionOf(name))
  const sorted = [...supporting.keys()].sort().map((name) => supporting.get(name)!)
  return paragraphs(...entries, '## Types that are not exported', ...sorted)
}

/** Leaves out what most methods have in common. The introduction of the page says it once. */
function abridged(overloads: readonly string[]): string[] {
  const plain = overloads.filter((overload) => !/ & (?:Key|Value)?Encoded\b/.test(overload))
  return (plain.length > 0 ? plain : overloads).map((overload) => overload.replace(/\b([KV]) = \1Default\b/g, '$1'))
}

function parse(file: string) {
  const text = readFileSync(new URL(file, TYPES), 'utf8')
  const { program, comments, errors } = parseSync(file, text)
  if (errors.length > 0) throw new Error(`${file}: ${errors[0]!.message}`)
  return { text, statements: program.body, comments }
}

function exportsOf(file: string): { name: string; local: string }[] {
  const nameOf = (node: object): string => (node as { name: string }).name
  return parse(file).statements.flatMap((node) => {
    if (node.type !== 'ExportNamedDeclaration') return []
    const name = node.declaration && declaredName(node.declaration)
    if (name) return [{ name, local: name }]
    return node.specifiers.map(({ exported, local }) => ({ name: nameOf(exported), local: nameOf(local) }))
  })
}

function declaredName(node: ESTree.Directive | ESTree.Statement): string | undefined {
  const hasMembers = node.type === 'ClassDeclaration' || node.type === 'TSInterfaceDeclaration'
  const isNamed = hasMembers || node.type === 'TSDeclareFunction' || node.type === 'TSTypeAliasDeclaration'
  const id = isNamed ? node.id : node.type === 'VariableDeclaration' ? node.declarations[0]!.id : undefined
  return id?.type === 'Identifier' ? tidy(id.name) : undefined
}

function readDeclarations(file: string, declarations: Map<string, Declaration>): void {
  const { text, statements, comments } = parse(file)
  const docOf = ({ start }: ESTree.Span): string => {
    const comment = comments.findLast(({ end }) => end <= start)
    if (comment?.type !== 'Block' || text.slice(comment.end, start).trim() !== '') return ''
    return comment.value.replace(/^ *\* ?/gm, '').trim()
  }
  for (const statement of statements) {
    const node = (statement.type === 'ExportNamedDeclaration' && statement.declaration) || statement
    const name = declaredName(node)
    if (name === undefined) continue
    const hasMembers = node.type === 'ClassDeclaration' || node.type === 'TSInterfaceDeclaration'
    const head = tidy(text.slice(node.start, hasMembers ? node.body.start : node.end))
    const earlier = declarations.get(name)
    if (earlier !== undefined) {
      if (earlier.head !== head) earlier.head += `\n${head}`
      continue
    }
    const members: Declaration['members'] = []
    for (const member of hasMembers ? node.body.body : []) {
      const signature = tidy(text.slice(member.start, member.end)).replace(/^(\w+\?: .*) \| undefined$/, '$1')
      if (/^(?:#|private |protected )/.test(signature)) continue
      const name = signature.split(/[<(?:]/)[0]!
      if (members.at(-1)?.name === name) members.at(-1)!.signatures.push(signature)
      else members.push({ name, signatures: [signature], doc: docOf(member) })
    }
    declarations.set(name, { head, doc: docOf(statement), members })
  }
}

/** The bundler appends `$1` to a name that occurs twice. */
function tidy(code: string): string {
  return code
    .replace(/\s+/g, ' ')
    .replace(/^declare |(?<=^|static |[{;] )readonly |\$\d+\b|;$|;(?= \})/g, '')
    .trim()
}

function markdownOf(doc: string): string {
  return doc
    .replace(/\{@link ([\w.]+)\}/g, '`$1`')
    .replace(/`docs\/([\w/-]+\.md)`/g, '[$1](../$1)')
    .replace('@throws', '**Throws:**')
}

function linksTo(names: readonly string[]): string {
  return wrapped(names.map((name) => `[${name}](#${name.toLowerCase()})`))
}

function wrapped(items: readonly string[]): string {
  return items
    .join(', ')
    .replace(/(.{1,88})(?: |$)/g, '$1\n')
    .trimEnd()
}

export function paragraphs(...texts: readonly string[]): string {
  return texts.filter((text) => text !== '').join('\n\n')
}
