/**
 * Scans TypeScript with regular expressions instead of a parser. This relies on the formatter,
 * which starts every import statement on a new line.
 */
const STATEMENT = /^[ \t]*(?:import|export)\s+(?:type\s+)?(?:[\w$*\s{},]+?\s+from\s*)?(['"])((?:(?!\1)[^\\\n])+)\1/gm
const CALL = /\b(?:import|require)\s*\(\s*(['"`])((?:(?!\1)[^\\\n])+)\1/g
const STRING_OR_COMMENT =
  /'(?:\\.|[^'\\\n])*'|"(?:\\.|[^"\\\n])*"|`(?:\\[\s\S]|[^`\\])*`|\/\*[\s\S]*?\*\/|(?<!\\)\/\/[^\n]*/g

/**
 * Blanks out comments and preserves line numbers.
 * @param {string} text
 */
export function withoutComments(text) {
  return text.replace(STRING_OR_COMMENT, (part) => (part.startsWith('/') ? part.replace(/[^\n]/g, ' ') : part))
}

/**
 * Blanks out comments and strings, except template strings, which may contain code.
 * @param {string} text
 */
export function codeOnly(text) {
  return text.replace(STRING_OR_COMMENT, (part) => (part.startsWith('`') ? part : part.replace(/[^\n'"]/g, ' ')))
}

/**
 * Blanks out strings and preserves line numbers.
 * @param {string} text
 */
export function withoutStrings(text) {
  return text.replace(STRING_OR_COMMENT, (part) => (part.startsWith('/') ? part : part.replace(/[^\n]/g, ' ')))
}

/**
 * Lists the static imports, dynamic imports and re-exports, with 1-based line numbers.
 * @param {string} text
 */
export function importsOf(text) {
  const code = withoutComments(text)
  const found = []
  for (const pattern of [STATEMENT, CALL]) {
    for (const match of code.matchAll(pattern)) {
      found.push({ specifier: match[2] ?? '', line: lineAt(code, match.index + match[0].length) })
    }
  }
  return found.sort((a, b) => a.line - b.line)
}

/**
 * Returns the 1-based line number of each match.
 * @param {string} text
 * @param {RegExp} pattern
 */
export function linesWith(text, pattern) {
  return [...text.matchAll(new RegExp(pattern, 'g'))].map(({ index }) => lineAt(text, index))
}

/**
 * @param {string} text
 * @param {number} index
 */
function lineAt(text, index) {
  let line = 1
  for (let at = text.indexOf('\n'); at !== -1 && at < index; at = text.indexOf('\n', at + 1)) line++
  return line
}

/**
 * Strips the subpath: `@scope/name/file` becomes `@scope/name`.
 * @param {string} specifier
 */
export function packageOf(specifier) {
  return specifier.split('/', specifier.startsWith('@') ? 2 : 1).join('/')
}
