import { assert } from '@cordillera/base'
import { diagram } from './diagrams.js'
import { PROTOCOL_ROWS } from './protocol-rows.js'
import { alternativeTable, checkTable, protocolTable, toMarkdown } from './tables.js'

/** Replaces everything between `<!-- lab: NAME -->` and `<!-- end -->` with the result of a run. */
export async function updatePage(page: string, seed = 1): Promise<string> {
  // A single run under random faults says little about a protocol.
  const rows = Object.keys(PROTOCOL_ROWS).filter((row) => row !== 'faults')
  const parts = {
    protocols: toMarkdown(await protocolTable({ seed }, rows)),
    alternatives: toMarkdown(await alternativeTable({ seed })),
    checks: toMarkdown(await checkTable()),
    election: await diagram('election', seed),
    duel: await diagram('duel', seed),
    'split-brain': await diagram('split-brain', seed),
  }
  return Object.entries(parts).reduce((text, [name, part]) => {
    const region = new RegExp(`(?<=<!-- lab: ${name} -->\n).*?(?=<!-- end -->)`, 's')
    assert(region.test(text), `the page must have a place for "${name}"`)
    return text.replace(region, () => `\n${part}\n\n`)
  }, page)
}
