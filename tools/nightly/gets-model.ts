import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ROOT } from '../paths.ts'

/**
 * Checks every state of the model of gets in a few small settings. In each setting, it also removes
 * the rules in `needs` one at a time, which must give a counterexample. Needs spin and gcc.
 */
const MODEL = new URL('packages/replicas/src/gets.pml', ROOT)
const SETTINGS = [
  {
    name: 'three terms',
    defines: ['TERMS=3'],
    needs: ['ROUND', 'EXPECTED_TERM', 'LATE_SAMPLE', 'COMMIT_IN_TERM', 'READ_INDEX'],
  },
  { name: 'a split', defines: ['MAY_SPLIT=1'], needs: ['DESCRIPTOR_CHECK'] },
  { name: 'three voters and a learner', defines: ['NODES=4'], needs: ['VOTERS_ONLY'] },
  { name: 'three voters become two', defines: ['NEW_VOTERS=6'], needs: [] },
  { name: 'three voters become one', defines: ['NEW_VOTERS=1'], needs: ['BOTH_MAJORITIES', 'APPLY_BEFORE_CAMPAIGN'] },
  { name: 'a restart during that change', defines: ['NEW_VOTERS=1', 'MAY_RESTART=1'], needs: ['STORED_COMMIT'] },
  {
    name: 'a client',
    defines: ['FROM_CLIENT=1'],
    needs: ['AWAIT_ANSWER', 'ANSWER_TERM', 'LATE_QUESTION', 'EXPECTED_TERM', 'OWN_REQUEST'],
  },
  {
    name: 'a client and a replaced replica',
    defines: ['FROM_CLIENT=1', 'MAY_REPLACE=1'],
    needs: ['ANSWER_REPLICA_ID'],
  },
  { name: 'a client and a split', defines: ['FROM_CLIENT=1', 'MAY_SPLIT=1'], needs: [] },
  { name: 'a client while three voters become two', defines: ['FROM_CLIENT=1', 'NEW_VOTERS=6'], needs: [] },
  {
    name: 'a snapshot',
    defines: ['AT_SNAPSHOT=1'],
    needs: ['LATE_SAMPLE', 'OWN_TIMESTAMP_FIRST', 'MAX_READ_TIMESTAMP', 'AWAIT_PROPOSED'],
  },
  {
    name: "a client's unchecked snapshot",
    defines: ['FROM_CLIENT=1', 'AT_SNAPSHOT=1'],
    needs: ['AWAIT_REQUESTED', 'PIGGYBACK_ABOVE'],
  },
  { name: 'an expiring value', defines: ['AT_SNAPSHOT=1', 'MAY_EXPIRE=1'], needs: ['SECOND_ROUND'] },
  { name: 'an intent whose record disappears', defines: ['FROM_CLIENT=1', 'HAS_INTENT=1'], needs: ['SECOND_ROUND'] },
]

using scratch = mkdtempDisposableSync(join(tmpdir(), 'cordillera-gets-model-'))
const cwd = scratch.path
const run = (program: string, ...args: string[]) => execFileSync(program, args, { cwd, encoding: 'utf8' })

/** The search exits with 0 whatever it finds, even if it runs out of memory or depth. */
function verdictOf(report: string) {
  if (/assertion violated (?!- invalid array index)/.test(report)) return 'counterexample'
  return /errors: 0/.test(report) && !/not completed|too small|out of memory/.test(report) ? 'holds' : 'unfinished'
}

function check(name: string, defines: string[], expected: 'holds' | 'counterexample') {
  const flags = defines.map((define) => `-D${define}`)
  run('spin', ...flags, '-a', 'gets.pml')
  run('gcc', '-O1', '-w', '-DSAFETY', '-DNOREDUCE', '-o', 'pan', 'pan.c')
  // -E accepts states without a next step, because every run uses up its terms and writes.
  const report = run('./pan', '-E', '-n')
  const verdict = verdictOf(report)
  console.log(`${name}: ${verdict}, ${/(\S+) states, stored/.exec(report)?.[1]} states`)
  if (verdict === expected) return
  console.log(`FAILED: expected "${expected}"\n${report}`)
  if (verdict === 'counterexample') console.log(run('spin', ...flags, '-t', '-p', 'gets.pml'))
  process.exitCode = 1
}

copyFileSync(MODEL, join(cwd, 'gets.pml'))
for (const { name, defines, needs } of SETTINGS) {
  check(name, defines, 'holds')
  for (const rule of needs) check(`  without ${rule}`, [...defines, `WITHOUT=${rule}`], 'counterexample')
}
