import { assert } from '@cordillera/base'
import { diagram } from './diagrams.js'
import { alternativeTable, checkTable, protocolTable, toMarkdown } from './tables.js'

/** Replaces everything between `<!-- lab: NAME -->` and `<!-- end -->` with the result of a run. */
export async function updatePage(page: string): Promise<string> {
  const parts = {
    protocols: toMarkdown(await protocolTable({ seed: 1 })),
    alternatives: toMarkdown(await alternativeTable({ seed: 1 })),
    checks: toMarkdown(await checkTable()),
    election: await diagram('election'),
    duel: await diagram('duel'),
    'split-brain': await diagram('split-brain'),
  }
  return Object.entries(parts).reduce((text, [name, part]) => {
    const region = new RegExp(`(?<=<!-- lab: ${name} -->\n).*?(?=<!-- end -->)`, 's')
    assert(region.test(text), `the page must have a place for "${name}"`)
    return text.replace(region, () => `\n${part}\n\n`)
  }, page)
}
