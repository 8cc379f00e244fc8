import { loadLazily } from '@cordillera/base'
import { type Command, Option } from 'commander'
import { addRoleCommands, addUserCommands } from './access/access-commands.js'
import type { AddCommand, ClusterAction } from './command-context.js'
import { runDoctor, showStatus } from './doctor/health-commands.js'
import { choiceOption } from './flag-values.js'
import { addJsonLinesCommands } from './json-lines/commands.js'
import { tupleOption } from './keys/key-arguments.js'
import { kvAdd, kvClear, kvCount, kvDel, kvGet, kvKeyspaces, kvPut, kvScan, kvTouch } from './keys/kv-commands.js'
import { withNamesakeWarning } from './keys/namesake-warning.js'
import { kvWatch } from './keys/watch-command.js'
import { withWholeParts } from './keys/whole-parts.js'
import { addLockCommands } from './locks/lock-commands.js'
import { compact } from './maintenance/compact-command.js'
import { scrub } from './maintenance/scrub-command.js'
import { settingsReset, settingsSet, settingsShow } from './maintenance/settings-commands.js'
import { upgradeCommand, upgradeStatus } from './maintenance/upgrade-commands.js'
import { nodeCommand, nodeList, nodeShow, nodeWeight } from './placement/node-commands.js'
import { operatorCancel, operatorList, operatorShow } from './placement/operator-commands.js'
import {
  rangeExplain,
  rangeHot,
  rangeList,
  rangeMerge,
  rangeMove,
  rangeRecover,
  rangeScatter,
  rangeShow,
  rangeSplit,
  rangeTransferLeader,
  UNDO_NOTE,
} from './placement/range-commands.js'
import { addRebalanceCommands } from './placement/rebalance-commands.js'
import { addWaitCommand } from './placement/wait-command.js'

const EXIT_HELP = '\nExit status: 0 nothing serious, 2 warnings, 3 critical, 1 the command failed.'

export function addClusterCommands(program: Command, addTo: (parent: Command) => AddCommand): void {
  const add = withNamesakeWarning(addTo(program))
  const group = (name: string, description: string) =>
    withNamesakeWarning(addTo(program.command(name).description(description)))
  add('status', 'show health, and count nodes and ranges', showStatus).addHelpText('after', EXIT_HELP)
  add('doctor', 'say what is wrong and what to do next', runDoctor)
    .option('--data <DIR>', 'examine the directory of a node that is not running')
    .addHelpText('after', EXIT_HELP)
  addWaitCommand(add)
  addNodes(group('node', 'list, drain and remove nodes'))
  addRanges(group('range', 'list, split, merge, move and recover ranges'))
  addRebalanceCommands(group('rebalance', 'plan, watch and pause rebalancing'))
  addOperators(group('operator', 'show running and recent changes of placement'))
  addSettings(group('settings', 'show and change cluster settings'))
  addUpgrade(group('upgrade', 'follow, hold and finalize a rolling upgrade'))
  addUserCommands(group('user', 'manage users and their tokens'))
  addRoleCommands(group('role', 'grant and revoke access to keys'))
  addKv(group('kv', 'read, write, import and export keys'))
  addLockCommands(group('lock', 'run a command under a lock; show and break locks'))
  addMaintenance(add)
  addDebug(group('debug', 'collect information about an incident'))
}

function addMaintenance(add: AddCommand): void {
  add('compact', 'free the disk space of deleted and overwritten values', compact)
    .option('--node <id>', 'only on this node')
    .option('--keyspace <name>', 'only this keyspace')
    .option('--hashed', 'use the hash-partitioned keyspace of this name')
  add('scrub', 'verify all replicas, and replace damaged ones', scrub).option('--range <id>', 'only this range')
}

function addDebug(add: AddCommand): void {
  const debugBundle: ClusterAction = async (context) =>
    (await loadLazily(() => import('./debug-bundle/bundle-command.js'))).debugBundle(context)
  add('bundle [FILE]', 'write findings, logs and metrics to a .tar.gz', debugBundle)
    .option('--profile <duration>', 'profile each node this long, such as 10s')
    .option('--with-keys', 'do not replace keys with hashes')
    .option('--timeout <duration>', 'how long to wait for each part', '5s')
}

function addNodes(add: AddCommand): void {
  const change = (name: Parameters<typeof nodeCommand>[0], description: string) =>
    withWait(add(`${name} <NODE>`, description, nodeCommand(name)))
  add('ls', 'list the nodes', nodeList).option('--all', 'list each process of a machine')
  add('show <NODE>', 'show one node', nodeShow)
  add('weight <NODE> <WEIGHT>', "change a node's share of data and load", nodeWeight)
  change('drain', 'move leaderships away until the node restarts')
  change('undrain', 'let a drained node lead again')
  change('decommission', 'move all replicas away to remove a node for good').option(
    '--force',
    'even if zones or disk space do not suffice',
  )
  change('recommission', 'undo decommission')
}

function addRanges(add: AddCommand): void {
  add('ls', 'list ranges with their size and load', rangeList)
    .option('--key <key>', 'only the range of this key')
    .addOption(keyEncoding())
    .addOption(tupleOption())
    .option('--node <id>', 'only ranges with a replica on this node')
    .option('--keyspace <name>', 'only ranges of this keyspace')
    .option('--hashed', 'use the hash-partitioned keyspace of this name')
    .option('--limit <n>', 'maximum number of ranges')
    .option('--cursor <cursor>', 'continue a previous list')
  add('hot', 'list the busiest ranges', rangeHot)
    .option('--node <id>', 'only ranges with a replica on this node')
    .option('--limit <n>', 'maximum number of ranges', '10')
  add('show <RANGE>', 'show one range', rangeShow)
  add('explain <RANGE>', 'explain the placement of a range', rangeExplain)
  const split = add('split [RANGE]', 'split at --key, or split RANGE in the middle', rangeSplit)
    .option('--key <key>', 'first key of the right half')
    .addOption(keyEncoding())
    .addOption(tupleOption())
    .option('--keyspace <name>', 'use this keyspace instead of "default"')
    .option('--hashed', 'use the hash-partitioned keyspace of this name')
    .option('--bucket <0-f>', 'with --hashed: first bucket of the right half')
  add('scatter [KEY...]', 'split at many keys, and spread ranges over the nodes', rangeScatter)
    .option('--prefix <prefix>', "instead of keys: the ranges of this prefix; '' for all")
    .addOption(keyEncoding())
    .addOption(tupleOption())
    .option('--keyspace <name>', 'use this keyspace instead of "default"')
    .option('--hashed', 'use the hash-partitioned keyspace of this name')
  const merge = add('merge <RANGE>', 'merge a range with its right neighbour', rangeMerge)
  const transfer = add('transfer-leader <RANGE>', 'make another replica the leader', rangeTransferLeader)
  transfer.requiredOption('--to <NODE>', 'a node with a voting replica')
  const move = add('move <RANGE>', 'move a replica from one node to another', rangeMove)
    .requiredOption('--from <NODE>', 'node that has the replica')
    .requiredOption('--to <NODE>', 'node that receives it')
  for (const command of [transfer, move]) command.addHelpText('after', `\n${UNDO_NOTE}`)
  const recover = add('recover [RANGE]', 'recover ranges that lost most of their replicas', rangeRecover)
    .option('--all', 'list all such ranges; with --unsafe, recover them')
    .option('--unsafe', 'accept that writes may be lost; asks first')
    .option('--yes', 'do not ask')
  withAtVersion(merge).option('--right-version <N>', 'only if the right neighbour is at this version')
  for (const command of [withAtVersion(split), merge, transfer, move, recover]) withWait(command)
}

/** `--at-version` keeps a repeated command from splitting or merging twice. */
function withAtVersion(command: Command): Command {
  return command.option('--at-version <N>', 'only at this version (first number of EPOCH in range ls)')
}

function addOperators(add: AddCommand): void {
  add('ls', 'list operators, newest first', operatorList)
  add('show <OPERATOR>', 'show one operator', operatorShow)
  add('cancel <OPERATOR>', 'cancel an operator if it can still be undone', operatorCancel)
}

function addSettings(add: AddCommand): void {
  add('show [name...]', 'show all settings, or the named ones', settingsShow).option(
    '--chosen',
    'show only those that were set',
  )
  add('set <name=value...>', 'change settings', settingsSet).option(
    '--force',
    'change replicas even to 1, or if the plan fails',
  )
  add('reset <name...>', 'return settings to their defaults', settingsReset).option(
    '--force',
    'reset replicas even if the plan fails',
  )
}

function addUpgrade(add: AddCommand): void {
  add('status', 'show the releases in use and the next step', upgradeStatus)
  add('hold', 'keep the way back open until you finalize', upgradeCommand('hold'))
  add('finalize', 'switch to the new formats; there is no way back', upgradeCommand('finalize'))
}

function addKv(add: AddCommand): void {
  const onKeys: AddCommand = (...command) =>
    add(...command)
      .option('--keyspace <name>', 'use this keyspace')
      .option('--hashed', 'use the hash-partitioned keyspace of this name')
      .addOption(keyEncoding())
      .addOption(tupleOption())
  const write: AddCommand = (...command) =>
    onKeys(...command)
      .option('--if-match <version>', 'only if the key has this version; *: if it exists')
      .option('--idempotency-key <key>', 'retries with the same key within 10 minutes run once')
      .addOption(whileLocked())
  onKeys('get <key>', 'print the value of a key', kvGet)
    .addOption(whileLocked())
    .option('--max-staleness-ms <ms>', 'ask the nearest replica, which may lag this much')
    .addOption(choiceOption('--decode <encoding>', 'decode the value, and print it as JSON', ['msgpack']))
  write('put <key> [value]', 'write a key; with - or no value, read standard input', kvPut)
    .addOption(new Option('--if-none-match', 'only if the key does not exist').conflicts('ifMatch'))
    .option('--ttl-ms <ms>', 'delete the key after this long, such as 500 or 10m')
    .addOption(
      new Option('--expires-at <time>', 'delete the key at this time, such as 2030-12-22T03:09Z').conflicts('ttlMs'),
    )
  write('del <key>', 'delete a key', kvDel)
  const count = write('add <key> [number]', 'add to a counter and print the sum; by default 1', kvAdd)
  count.option('--min <number>', 'fail, and write nothing, if the sum would be lower')
  count.option('--max <number>', 'fail, and write nothing, if the sum would be higher')
  count.option('--ttl-ms <ms>', 'time to live, if this creates the counter')
  const touch = write('touch <key>', 'give a key a new time to live', kvTouch)
  touch.requiredOption('--ttl-ms <ms>', 'delete the key after this long, such as 500 or 10m')
  const onSpan: AddCommand = (...command) =>
    withWholeParts(onKeys(...command))
      .option('--prefix <prefix>', 'only keys with this prefix')
      .option('--start <key>', 'begin at this key')
      .option('--end <key>', 'end before this key')
  onSpan('scan', 'list keys in order', kvScan)
    .option('--limit <n>', 'maximum number of keys')
    .option('--reverse', 'list in descending order')
    .option('--no-values', 'print only keys and versions')
    .addOption(decodeEntries())
    .option('--cursor <cursor>', 'continue a previous list')
  onSpan('count', 'print the number of keys', kvCount)
  withWholeParts(onKeys('clear', 'delete the keys with a prefix', kvClear))
    .option('--prefix <prefix>', 'delete the keys with this prefix')
    .option('--all', 'delete every key of the keyspace')
  addJsonLinesCommands(add)
  add('keyspaces', 'list the keyspaces that have entries', kvKeyspaces)
  withWholeParts(onKeys('watch', 'print changes as they happen', kvWatch))
    .option('--key <key>', 'only this key')
    .option('--prefix <prefix>', 'only keys with this prefix')
    .option('--start <key>', 'begin at this key')
    .option('--end <key>', 'end before this key')
    .option('--since <version>', 'begin after this version')
    .option('--initial', 'begin with the existing entries')
    .option('--no-values', 'print only keys and versions')
    .addOption(decodeEntries())
}

function withWait(command: Command): Command {
  return command
    .option('--wait', 'wait until it is done (default)')
    .option('--no-wait', 'return at once and print the operator')
}

function whileLocked(): Option {
  return new Option('--while <until>', 'only while the lock with this until lasts')
}

function decodeEntries(): Option {
  return new Option('--decode <encodings>', 'tuple for keys, msgpack for values, or tuple,msgpack').conflicts(
    'encoding',
  )
}

function keyEncoding(): Option {
  return choiceOption('--encoding <encoding>', 'instead of text with escapes such as \\x00', ['hex', 'base64url'])
}
