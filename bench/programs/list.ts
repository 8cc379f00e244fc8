import { blocks } from './blocks.ts'
import { documentLog } from './document-log.ts'
import { graph } from './graph.ts'
import { search } from './search.ts'
import { trie } from './trie.ts'

export const PROGRAMS = {
  quadstore: graph,
  'blockstore-level': blocks,
  mpt: trie,
  'search-index': search,
  'y-leveldb': documentLog,
}

export type ProgramName = keyof typeof PROGRAMS
