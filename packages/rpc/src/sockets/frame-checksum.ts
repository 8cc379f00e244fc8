import { crc32 } from 'node:zlib'
import { asBuffer, CordilleraError } from '@cordillera/base'
import { CHECKSUM_BYTES, FRAME_BYTES_MAX } from '../codec/record.js'

/** Adds a CRC-32, because TCP's checksum lets one in 65,536 damaged segments through. */
export function writeFrameChecksum(frame: Uint8Array): void {
  const buffer = asBuffer(frame)
  buffer.writeUInt32LE(crc32(buffer.subarray(CHECKSUM_BYTES)), 0)
}

export function checkFrame(frame: Buffer): void {
  if (frame.length < CHECKSUM_BYTES || frame.length > FRAME_BYTES_MAX) {
    throw new CordilleraError('CORRUPT', { detail: `invalid frame length ${frame.length}` })
  }
  if (crc32(frame.subarray(CHECKSUM_BYTES)) !== frame.readUInt32LE(0)) {
    throw new CordilleraError('CORRUPT', { detail: 'frame checksum mismatch' })
  }
}
