import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { BINARIES, checkedBinary, type Edit, type Image, stockPath } from '../build/leveldb-edits.mjs'

/**
 * Checks the edits of LevelDB's binaries with tools that we did not write, also for systems that
 * cannot run here. Needs Debian's `llvm`, and `sigtool` from conda-forge.
 *
 * After a build: `node tools/nightly/inspect-binaries.ts`
 */
const scratch = mkdtempSync(join(tmpdir(), 'cordillera-inspect-'))
after(() => rmSync(scratch, { recursive: true, force: true }))

const run = (program: string, ...args: string[]): Buffer => execFileSync(program, args, { maxBuffer: 1 << 28 })
const hex = (value: number): string => `0x${value.toString(16)}`

interface Instruction {
  readonly address: number
  /** The function around it. The binaries for Windows name only their exports. */
  readonly symbol: string
  /** Such as `cbz w8, 0x4c2f0`. */
  readonly text: string
}

function disassemble(path: string): Instruction[] {
  const instructions: Instruction[] = []
  let symbol = ''
  for (const line of `${run('llvm-objdump', '-d', '-C', '--no-show-raw-insn', '--print-imm-hex', path)}`.split('\n')) {
    symbol = /^[0-9a-f]+ <(.*)>:$/.exec(line)?.[1] ?? symbol
    const [, address, text] = /^ *([0-9a-f]+):\s+([^<]+)/.exec(line) ?? []
    if (address && text)
      instructions.push({ address: Number(`0x${address}`), symbol, text: text.replace(/\s+/g, ' ').trim() })
  }
  return instructions
}

/** Writes the code for one processor into a file. The file for macOS holds one for each. */
function writeImage(label: string, name: string, bytes: Buffer, arch: string): string {
  const path = join(scratch, label)
  writeFileSync(path, bytes)
  if (!name.startsWith('darwin')) return path
  const lipo = join(`${run('llvm-config', '--bindir')}`.trim(), 'llvm-lipo')
  run(lipo, '-thin', arch, path, '-output', `${path}-${arch}`)
  return `${path}-${arch}`
}

function checkJump(name: string, { jump }: Image, stock: Instruction[], edited: Instruction[]): void {
  const index = stock.findIndex(({ address }) => address === jump.address)
  assert.equal(stock[index]?.text, jump.instruction)
  if (!name.startsWith('win32')) assert.match(stock[index]!.symbol, /^leveldb::ReadBlock\(/)
  // The code that the jump used to skip starts with `crc32c::Unmask`, which rotates by 17 bits.
  const skipped = stock.slice(index + 1, index + 13).map(({ text }) => text)
  assert.match(skipped.join('\n'), /\bror.*0x11\b|\bror.*#17\b|\brol.*\$0xf\b/)
  assert.match(edited[index]!.text, /^(nop|mov r0, r0)/)
}

/** The first instruction passes `O_CLOEXEC`, and the others only move or get shorter. */
function checkOpenFlags(edit: NonNullable<Image['openFlags']>, stock: Instruction[], edited: Instruction[]): void {
  const [before, after] = [stock, edited].map((code) => code.filter((one) => isIn(edit, one)).map(({ text }) => text))
  assert.equal(before![0], edit.instruction)
  assert.match(after![0]!, /^(movl \$0x80000, %esi|mov w1, #0x80000)\b/)
  const shortened = before!.slice(1).map((text) => text.replace('movq $0x0, (%rcx)', 'andq $0x0, (%rcx)'))
  assert.deepEqual(after!.slice(1), shortened)
}

/** Each command becomes `F_OFD_SETLK`, and the flags of the lock file gain `O_CLOEXEC`. */
function checkLock({ lockCommands = [], lockFlags }: Image, stock: Instruction[], edited: Instruction[]): void {
  const textIn = (code: Instruction[], edit: Edit | undefined) =>
    code.filter((one) => isIn(edit, one)).map(({ text }) => text.replace(/ (#|\/\/|@) .*/, ''))
  assert.equal(lockCommands.length, 2)
  for (const edit of lockCommands) {
    assert.match(`${textIn(stock, edit)}`, /^(movl \$0x6, %esi|mov w1, #0x6|mov r1, #(0xd|13))$/)
    assert.match(`${textIn(edited, edit)}`, /^(movl \$0x25, %esi|mov [wr]1, #(0x25|37))$/)
  }
  const [before, after] = [textIn(stock, lockFlags), textIn(edited, lockFlags)]
  const removed = before.filter((text) => !after.includes(text))
  assert.match(`${removed}`, /^(movl \$0x42, %esi|str xzr, \[x25\]|str r8, \[r3\])$/)
  assert.match(after.pop()!, /^(movl \$0x80042, %esi|movk w1, #0x8, lsl #16|orr r1, r1, #(0x80000|524288))$/)
  const kept = before.filter((text) => !removed.includes(text))
  assert.deepEqual(after, kept)
}

const isIn = (edit: Edit | undefined, { address }: Instruction): boolean =>
  edit !== undefined && address >= edit.address && address < edit.address + edit.to.length / 2

/** The variable has no symbol, but LevelDB has a function for tests that does nothing but set it. */
function checkMmapLimit({ arch }: Image, address: number, paths: string[], code: Instruction[]): void {
  const setter = code.filter(({ symbol }) => symbol.includes('SetReadOnlyMMapLimit')).map(({ text }) => text)
  const store =
    arch === 'arm64'
      ? `adrp (x\\d+), ${hex(address - (address % 4096))}\n(.*\n)?str w0, \\[\\1, #${hex(address % 4096)}\\]`
      : `movl %edi, .*# ${hex(address)}\\b`
  assert.match(setter.join('\n'), new RegExp(store))
  const values = paths.map((path) => {
    const dump = `${run('llvm-objdump', '--full-contents', '--section=.data', '--section=__data', path)}`
    const rows = [...dump.matchAll(/^ ([0-9a-f]+) ((?:[0-9a-f]{8} )+)/gm)]
    const words = rows.flatMap((row) => row[2]!.trim().split(' '))
    return words[(address - Number(`0x${rows[0]![1]}`)) / 4]
  })
  assert.deepEqual(values, ['ffffffff', '00000000'])
}

/** Returns the hashes of the pages from a signature whose first part is its code directory. */
function pageHashes(signature: Buffer): string[] {
  const directory = signature.subarray(signature.readUInt32BE(16))
  assert.equal(directory.readUInt32BE(0), 0xfade0c02)
  const [start, count] = [directory.readUInt32BE(16), directory.readUInt32BE(28)]
  assert.notEqual(count, 0)
  return Array.from({ length: count }, (_, i) => directory.toString('hex', start + 32 * i, start + 32 * (i + 1)))
}

/** `sigtool` signs the image afresh, which must give the hashes that the image already has. */
function checkSignature({ signature }: Image, path: string): void {
  const headers = `${run('llvm-objdump', '--macho', '--private-headers', path)}`
  const offset = /LC_CODE_SIGNATURE\s+cmdsize \d+\s+dataoff (\d+)/.exec(headers)?.[1]
  assert.equal(offset !== undefined, signature !== undefined, 'The table must list exactly the signed images.')
  if (offset === undefined) return
  const embedded = readFileSync(path).subarray(Number(offset))
  assert.deepEqual(pageHashes(embedded), pageHashes(run('sigtool', '--file', path, 'generate')))
}

for (const [name, { images }] of Object.entries(BINARIES)) {
  for (const image of images) {
    test(`llvm-objdump${image.signature ? ' and sigtool' : ''}: ${name}, ${image.arch}`, () => {
      const stockImage = writeImage('stock', name, readFileSync(stockPath(name)), image.arch)
      const editedImage = writeImage('edited', name, checkedBinary(name), image.arch)
      const stock = disassemble(stockImage)
      const edited = disassemble(editedImage)
      checkJump(name, image, stock, edited)
      if (image.openFlags) checkOpenFlags(image.openFlags, stock, edited)
      if (name.startsWith('linux')) checkLock(image, stock, edited)
      const edits = [image.jump, image.openFlags, image.lockFlags, ...(image.lockCommands ?? [])]
      const isOther = (one: Instruction) => !edits.some((edit) => isIn(edit, one))
      assert.deepEqual(edited.filter(isOther), stock.filter(isOther), 'Another instruction has changed.')
      const mapsTables = image.arch.endsWith('64') && !name.startsWith('win32')
      assert.equal(image.mmapLimit !== undefined, mapsTables, 'Exactly the 64-bit Unix systems map tables.')
      if (image.mmapLimit) checkMmapLimit(image, image.mmapLimit.address, [stockImage, editedImage], stock)
      if (name.startsWith('darwin')) checkSignature(image, editedImage)
    })
  }
}
