export const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0)
export const mean = (values: readonly number[]) => sum(values) / values.length

export function median(values: readonly number[]) {
  const sorted = [...values].sort((a, b) => a - b)
  const middle = Math.floor(sorted.length / 2)
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2
}

export function summariseRatios(ratios: readonly number[]) {
  return { ratio: median(ratios), ratioMin: Math.min(...ratios), ratioMax: Math.max(...ratios) }
}

export type Column<Row> = readonly [title: string, field: keyof Row, decimalPlaces?: number]

export function formatRows<Row>(rows: readonly Row[], columns: readonly Column<NoInfer<Row>>[]) {
  const cells = [
    columns.map(([title]) => title),
    ...rows.map((row) => columns.map(([, figure, digits]) => formatCell(row[figure], digits))),
  ]
  const widths = columns.map((_, column) => Math.max(...cells.map((line) => line[column]!.length)))
  return cells
    .map((line) => line.map((cell, i) => (i === 0 ? cell.padEnd(widths[i]!) : cell.padStart(widths[i]!))).join('  '))
    .join('\n')
}

function formatCell(value: unknown, digits: number | undefined) {
  if (value === undefined) return ''
  return typeof value === 'number' ? value.toFixed(digits) : `${value}`
}
