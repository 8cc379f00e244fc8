import type { SiblingAnswers } from './messages.js'

/**
 * Joins the Prometheus texts of all processes, and labels each series with its process. If one of
 * the first `count` processes is silent, it appears as not ready.
 */
export function mergeMetrics(texts: SiblingAnswers, count: number): string {
  // All series of a family must follow its one header.
  const families = new Map<string, { readonly header: Set<string>; readonly series: string[] }>()
  for (const [index, text] of texts.entries()) {
    for (const block of text?.split(/^(?=# HELP )/m) ?? []) {
      const name = block.split(' ', 3)[2]!
      const family = families.get(name) ?? { header: new Set(), series: [] }
      families.set(name, family)
      for (const line of block.split('\n').filter(Boolean)) {
        if (line.startsWith('#')) family.header.add(line)
        else family.series.push(withProcess(line, index))
      }
    }
  }
  for (let index = 0; index < count; index++) {
    if (!texts[index]) families.get('cordillera_ready')?.series.push(withProcess('cordillera_ready 0', index))
  }
  return [...families.values()].map(({ header, series }) => `${[...header, ...series].join('\n')}\n`).join('')
}

function withProcess(series: string, index: number): string {
  return series.replace(/[{ ]/, (found) => `{process="${index}"${found === '{' ? ',' : '} '}`)
}
