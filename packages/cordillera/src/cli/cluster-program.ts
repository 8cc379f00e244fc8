import { type Command, Option } from 'commander'
import { addRoleCommands, addUserCommands } from './access-commands.js'
import type { OnCluster } from './command-context.js'
import { compact } from './compact-command.js'
import { runDoctor, showStatus } from './health-commands.js'
import { kvAdd, kvClear, kvDel, kvGet, kvKeyspaces, kvPut, kvScan, kvTouch } from './kv-commands.js'
import { addLockCommands } from './lock-commands.js'
import { nodeCommand, nodeList, nodeShow } from './node-commands.js'
import { operatorCancel, operatorList, operatorShow } from './operator-commands.js'
import {
  rangeExplain,
  rangeHot,
  rangeList,
  rangeMerge,
  rangeMove,
  rangeRecover,
  rangeShow,
  rangeSplit,
  rangeTransferLeader,
} from './range-commands.js'
import { scrub } from './scrub-command.js'
import { settingsSet, settingsShow } from './settings-commands.js'
import { upgradeCommand, upgradeStatus } from './upgrade-commands.js'
import { addWaitCommand, waitForState } from './wait-command.js'
import { kvWatch } from './watch-command.js'

const EXIT_HELP = '\nExit status: 0 nothing serious, 2 warnings, 3 critical, 1 the command failed.'

export function addClusterCommands(program: Command, onCluster: OnCluster): void {
  onCluster(
    program.command('status').description('show health, and count nodes and ranges').addHelpText('after', EXIT_HELP),
    showStatus,
  )
  const doctor = program
    .command('doctor')
    .description('say what is wrong and what to do next')
    .option('--data <DIR>', 'examine the directory of a node that is not running')
  onCluster(doctor.addHelpText('after', EXIT_HELP), runDoctor)
  onCluster(addWaitCommand(program), waitForState)
  addNodes(program.command('node').description('list, drain and remove nodes'), onCluster)
  addRanges(program.command('range').description('list, split, merge, move and recover ranges'), onCluster)
  addOperators(program.command('operator').description('show running and recent changes of placement'), onCluster)
  addSettings(program.command('settings').description('show and change cluster settings'), onCluster)
  addUpgrade(program.command('upgrade').description('follow, hold and finalize a rolling upgrade'), onCluster)
  addUserCommands(program.command('user').description('manage users and their tokens'), onCluster)
  addRoleCommands(program.command('role').description('grant and revoke access to keys'), onCluster)
  addKv(program.command('kv').description('read and write keys'), onCluster)
  addLockCommands(program.command('lock').description('run a command under a lock; show and break locks'), onCluster)
  addMaintenance(program, onCluster)
}

function addMaintenance(program: Command, onCluster: OnCluster): void {
  const compaction = program
    .command('compact')
    .description('free the disk space of deleted and overwritten values')
    .option('--node <id>', 'only on this node')
    .option('--keyspace <name>', 'only this keyspace')
    .option('--spread', 'use the hash-partitioned keyspace of this name')
  onCluster(compaction, compact)
  const scrubbing = program
    .command('scrub')
    .description('verify all replicas, and replace damaged ones')
    .option('--range <id>', 'only this range')
  onCluster(scrubbing, scrub)
  const debug = program.command('debug').description('collect information about an incident')
  const bundle = debug
    .command('bundle [FILE]')
    .description('write findings, logs and metrics to a .tar.gz')
    .option('--profile <duration>', 'profile each node this long, such as 10s')
    .option('--with-keys', 'do not replace keys with hashes')
    .option('--timeout <duration>', 'how long to wait for each part', '5s')
  onCluster(bundle, async (context) => (await import('./bundle-command.js')).debugBundle(context))
}

function addNodes(node: Command, onCluster: OnCluster): void {
  onCluster(
    node.command('ls').description('list the nodes').option('--all', 'list each process of a machine'),
    nodeList,
  )
  onCluster(node.command('show <NODE>').description('show one node'), nodeShow)
  const add = (name: Parameters<typeof nodeCommand>[0], description: string): void =>
    onCluster(withWait(node.command(`${name} <NODE>`).description(description)), nodeCommand(name))
  add('drain', 'move leaderships away until the node restarts')
  add('undrain', 'let a drained node lead again')
  add('decommission', 'move all replicas away to remove a node for good')
  add('recommission', 'undo decommission')
}

function addRanges(range: Command, onCluster: OnCluster): void {
  const list = range
    .command('ls')
    .description('list ranges with their size and load')
    .option('--key <key>', 'only the range of this key')
    .addOption(keyEncoding())
    .option('--node <id>', 'only ranges with a replica on this node')
    .option('--keyspace <name>', 'only ranges of this keyspace')
    .option('--spread', 'use the hash-partitioned keyspace of this name')
    .option('--limit <n>', 'maximum number of ranges')
    .option('--cursor <cursor>', 'continue a previous list')
  onCluster(list, rangeList)
  const hot = range
    .command('hot')
    .description('list the busiest ranges')
    .option('--node <id>', 'only ranges with a replica on this node')
    .option('--limit <n>', 'maximum number of ranges', '10')
  onCluster(hot, rangeHot)
  onCluster(range.command('show <RANGE>').description('show one range'), rangeShow)
  onCluster(range.command('explain <RANGE>').description('explain the placement of a range'), rangeExplain)
  const split = range
    .command('split <RANGE>')
    .description('split a range in two')
    .option('--key <key>', 'first key of the right half; by default, in the middle')
    .addOption(keyEncoding())
    .option('--keyspace <name>', "keyspace of the key, if not the range's own")
    .option('--spread', 'use a hash-partitioned keyspace; --key begins with a bucket, as in range ls')
  onCluster(withWait(withAtVersion(split)), rangeSplit)
  const merge = range.command('merge <RANGE>').description('merge a range with its right neighbour')
  onCluster(withWait(withAtVersion(merge)), rangeMerge)
  const transfer = range
    .command('transfer-leader <RANGE>')
    .description('make another replica the leader')
    .requiredOption('--to <NODE>', 'a node with a voting replica')
  onCluster(withWait(transfer), rangeTransferLeader)
  const move = range
    .command('move <RANGE>')
    .description('move a replica from one node to another')
    .requiredOption('--from <NODE>', 'node that has the replica')
    .requiredOption('--to <NODE>', 'node that receives it')
  onCluster(withWait(move), rangeMove)
  const recover = range
    .command('recover <RANGE>')
    .description('recover a range that lost most of its replicas')
    .option('--unsafe', 'accept that writes may be lost; asks first')
    .option('--yes', 'do not ask')
  onCluster(withWait(recover), rangeRecover)
}

/** `--at-version` keeps a repeated command from splitting or merging twice. */
function withAtVersion(command: Command): Command {
  return command.option('--at-version <N>', 'only at this version (first number of EPOCH in range ls)')
}

function addOperators(operator: Command, onCluster: OnCluster): void {
  onCluster(operator.command('ls').description('list operators, newest first'), operatorList)
  onCluster(operator.command('show <OPERATOR>').description('show one operator'), operatorShow)
  const cancel = operator.command('cancel <OPERATOR>').description('cancel an operator if it can still be undone')
  onCluster(cancel, operatorCancel)
}

function addSettings(settings: Command, onCluster: OnCluster): void {
  onCluster(settings.command('show').description('show all settings'), settingsShow)
  onCluster(settings.command('set <name=value...>').description('change settings'), settingsSet)
}

function addUpgrade(upgrade: Command, onCluster: OnCluster): void {
  onCluster(upgrade.command('status').description('show the releases in use and the next step'), upgradeStatus)
  onCluster(upgrade.command('hold').description('keep the way back open until you finalize'), upgradeCommand('hold'))
  onCluster(
    upgrade.command('finalize').description('switch to the new formats; there is no way back'),
    upgradeCommand('finalize'),
  )
}

function addKv(kv: Command, onCluster: OnCluster): void {
  const command = (syntax: string, description: string): Command =>
    kv
      .command(syntax)
      .description(description)
      .option('--keyspace <name>', 'use this keyspace')
      .option('--spread', 'use the hash-partitioned keyspace of this name')
      .addOption(keyEncoding())
  const write = (syntax: string, description: string): Command =>
    command(syntax, description)
      .option('--if-match <version>', 'only if the key has this version; *: if it exists')
      .option('--idempotency-key <key>', 'retries with the same key within 10 minutes run once')
      .addOption(whileLocked())
  const ifNoneMatch = new Option('--if-none-match', 'only if the key does not exist').conflicts('ifMatch')
  const get = command('get <key>', 'print the value of a key').addOption(whileLocked())
  onCluster(get.option('--max-staleness-ms <ms>', 'ask the nearest replica, which may lag this much'), kvGet)
  const put = write('put <key> [value]', 'write a key; without a value, read standard input')
    .addOption(ifNoneMatch)
    .option('--ttl-ms <ms>', 'delete the key after this many milliseconds')
    .addOption(
      new Option('--expires-at <ms>', 'delete the key at this time, in milliseconds since 1970').conflicts('ttlMs'),
    )
  onCluster(put, kvPut)
  onCluster(write('del <key>', 'delete a key'), kvDel)
  const add = write('add <key> [number]', 'add to a counter and print the sum; by default 1')
  onCluster(add.option('--ttl-ms <ms>', 'time to live, if this creates the counter'), kvAdd)
  const touch = write('touch <key>', 'give a key a new time to live')
  onCluster(touch.requiredOption('--ttl-ms <ms>', 'delete the key after this many milliseconds'), kvTouch)
  const scan = command('scan', 'list keys in order')
    .option('--prefix <prefix>', 'only keys with this prefix')
    .option('--start <key>', 'begin at this key')
    .option('--end <key>', 'end before this key')
    .option('--limit <n>', 'maximum number of keys')
    .option('--reverse', 'list in descending order')
    .option('--no-values', 'print only keys and versions')
    .option('--cursor <cursor>', 'continue a previous list')
  onCluster(scan, kvScan)
  const clear = command('clear', 'delete the keys with a prefix')
    .option('--prefix <prefix>', 'delete the keys with this prefix')
    .option('--all', 'delete every key of the keyspace')
  onCluster(clear, kvClear)
  onCluster(kv.command('keyspaces').description('list the keyspaces that have entries'), kvKeyspaces)
  const watch = command('watch', 'print changes as they happen')
    .option('--key <key>', 'only this key')
    .option('--prefix <prefix>', 'only keys with this prefix')
    .option('--start <key>', 'begin at this key')
    .option('--end <key>', 'end before this key')
    .option('--since <version>', 'begin after this version')
    .option('--initial', 'begin with the existing entries')
    .option('--no-values', 'print only keys and versions')
  onCluster(watch, kvWatch)
}

function withWait(command: Command): Command {
  return command
    .option('--wait', 'wait until it is done (default)')
    .option('--no-wait', 'return at once and print the operator')
}

function whileLocked(): Option {
  return new Option('--while <until>', 'only while the lock with this until lasts')
}

function keyEncoding(): Option {
  return new Option('--encoding <encoding>', 'encoding of keys on the command line').choices(['hex', 'base64url'])
}
