import { blocks } from './blocks.js'
import { documentLog } from './document-log.js'
import { graph } from './graph.js'
import { search } from './search.js'
import { trie } from './trie.js'

export const PROGRAMS = {
  quadstore: graph,
  'blockstore-level': blocks,
  mpt: trie,
  'search-index': search,
  'y-leveldb': documentLog,
}

export type ProgramName = keyof typeof PROGRAMS
