import { escapeControls } from '@cordillera/base'

/** Formats columns for a terminal. Right-aligns numbers and escapes control characters. */
export function formatTable(headings: readonly string[], rows: readonly (readonly Cell[])[]): string {
  const texts = rows.map((row) => row.map(cellText))
  const widths = headings.map((heading, i) => Math.max(width(heading), ...texts.map((row) => width(row[i]!))))
  const line = (cells: readonly string[], row?: readonly Cell[]): string =>
    cells
      .map((cell, i) => {
        const space = ' '.repeat(widths[i]! - width(cell))
        return typeof row?.[i] === 'number' ? space + cell : cell + space
      })
      .join('  ')
      .trimEnd()
  return [line(headings), ...texts.map((cells, i) => line(cells, rows[i]))].map((text) => `${text}\n`).join('')
}

/** Formats one name and value per line, and skips undefined values. */
export function formatFields(
  heading: readonly [string, Cell],
  fields: Readonly<Record<string, Cell | undefined>>,
): string {
  const rows = Object.entries(fields).flatMap(([name, field]) => (field === undefined ? [] : [[name, cellText(field)]]))
  return formatTable([heading[0], cellText(heading[1])], rows)
}

export type Cell = string | number | boolean | null

/** Also escapes tabs and line feeds, so that the text cannot pose as another column or line. */
export function cellText(cell: Cell): string {
  if (cell === null) return '-'
  return escapeControls(String(cell)).replaceAll('\t', '\\u0009').replaceAll('\n', '\\u000a')
}

function width(text: string): number {
  return [...text].length
}

export function entriesText(count: number): string {
  return count === 1 ? '1 entry' : `${count} entries`
}
