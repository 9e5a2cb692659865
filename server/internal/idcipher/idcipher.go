// Package idcipher turns the coordinator's sequence numbers into transaction ids that cannot be guessed, and back.
//
// Whoever knows the XID of an open transaction can join it. Seata's clients carry nothing but the XID, and parse it as
// host:port:number, so the number itself must be the secret. A random number would repeat, and would not tell the
// coordinator when the transaction began. So the number is a keyed permutation of the sequence number.
//
// An id keeps Seata's layout, a worker id above a sequence number. An encrypted sequence number is below [Limit], and a
// plain one is not. So the ids of Seata and of older nodes are recognized, and a store's latest id is still a plain one.
package idcipher

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"

	"github.com/qiao-tx/qiao/storage"
)

const (
	lowBits           = 25
	highBits          = storage.EncryptedBits - lowBits
	highMask, lowMask = 1<<highBits - 1, 1<<lowBits - 1

	// Limit is the number of encrypted ids of one worker. Sequence numbers follow the clock, and passed Limit in 2024.
	// They take at least four years to grow by that much, and only then can an id repeat.
	Limit = 1 << storage.EncryptedBits

	rounds = 10
)

// Key is the secret of a Cipher.
type Key [16]byte

// Cipher is a Feistel network with AES as its round function. It is safe for concurrent use.
type Cipher struct{ block cipher.Block }

// New returns the Cipher with the given key.
func New(key Key) Cipher {
	block, _ := aes.NewCipher(key[:]) // It fails only for other sizes.
	return Cipher{block}
}

// Encrypt returns the transaction id for a plain id.
func (c Cipher) Encrypt(id int64) int64 {
	worker := id >> storage.SequenceBits
	return worker<<storage.SequenceBits | c.permute(worker, id, 0, 1)
}

// Sequence returns the sequence number of a transaction id. latest is the highest sequence number in use, which supplies
// the bits that the id lacks. An id that was encrypted with another key gives a random number, which is not above latest.
func (c Cipher) Sequence(id, latest int64) int64 {
	sequence := id & (1<<storage.SequenceBits - 1)
	if sequence >= Limit {
		return sequence
	}
	low := c.permute(id>>storage.SequenceBits, sequence, rounds-1, -1)
	return latest - (latest-low)&(Limit-1)
}

// permute applies all rounds to the low bits of n. Each round is its own inverse, so the reverse order decrypts. The
// worker id is a part of each round's input, because different workers use the same sequence numbers.
func (c Cipher) permute(worker, n int64, round, step int) int64 {
	high, low := uint32(n>>lowBits)&highMask, uint32(n)&lowMask
	var buffer [aes.BlockSize]byte
	mix := func(half uint32) uint32 {
		binary.BigEndian.PutUint64(buffer[:], uint64(worker)<<8|uint64(round))
		binary.BigEndian.PutUint64(buffer[8:], uint64(half))
		c.block.Encrypt(buffer[:], buffer[:])
		return binary.BigEndian.Uint32(buffer[:])
	}
	for ; 0 <= round && round < rounds; round += step {
		if round%2 == 0 {
			high ^= mix(low) & highMask
		} else {
			low ^= mix(high) & lowMask
		}
	}
	return int64(high)<<lowBits | int64(low)
}
