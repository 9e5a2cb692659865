package accounts

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"
	"golang.org/x/text/secure/precis"
)

// Passwords are hashed with argon2id, using 19 MiB of memory, two passes and one thread. This is the minimum that OWASP
// recommends.
const (
	hashMemory  = 19 << 10 // KiB
	hashPasses  = 2
	hashThreads = 1
	hashBytes   = 32
	saltBytes   = 16

	minPasswordChars = 12
	maxPasswordBytes = 256
)

// hasher computes password hashes. It limits how many are computed concurrently, so that logins cannot take the memory
// and CPU time that transactions need.
type hasher struct {
	// slots is a semaphore with one slot per concurrent hash.
	slots  chan struct{}
	memory uint32 // KiB for each new hash
}

// compute waits for a free slot, and then computes an argon2id hash.
func (h hasher) compute(ctx context.Context, password string, salt []byte, memory, passes uint32, bytes int) ([]byte, error) {
	select {
	case h.slots <- struct{}{}:
		defer func() { <-h.slots }()
		return argon2.IDKey([]byte(password), salt, passes, memory, hashThreads, uint32(bytes)), nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for other logins: %w", ctx.Err())
	}
}

// hash validates a new password, and returns its salted hash in the stored format.
func (h hasher) hash(ctx context.Context, password string) (string, error) {
	normalized, err := precis.OpaqueString.String(password)
	n := utf8.RuneCountInString(password)
	switch {
	case err != nil && n > 0:
		return "", badRequest("use letters, digits, spaces and signs", "the password has characters that cannot be typed everywhere")
	case n < minPasswordChars || len(password) > maxPasswordBytes:
		return "", badRequest("use a long one; several words are easy to remember",
			fmt.Sprintf("the password has %d characters; it must have at least %d, and at most %d bytes", n, minPasswordChars, maxPasswordBytes))
	}
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // never fails
	sum, err := h.compute(ctx, normalized, salt, h.memory, hashPasses, hashBytes)
	if err != nil {
		return "", err
	}
	encode := base64.RawStdEncoding.EncodeToString
	return h.format(encode(salt), encode(sum)), nil
}

// format formats a hash for storage. The format includes the cost parameters with which the hash was computed.
func (h hasher) format(salt, sum string) string {
	return fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=%d$%s$%s", argon2.Version, h.memory, hashPasses, hashThreads, salt, sum)
}

// dummyHash returns a hash to check the password against when the account does not
// exist. The response then takes as long as for an existing account, so its timing
// does not reveal which names exist. The two strings are a salt and a sum of the
// usual sizes, all zero, in Base64.
func (h hasher) dummyHash() string { return h.format(strings.Repeat("A", 22), strings.Repeat("A", 43)) }

// matches reports whether password matches a stored hash.
func (h hasher) matches(ctx context.Context, hash, password string) (bool, error) {
	stored, ok := parseStoredHash(hash)
	if !ok {
		return false, fmt.Errorf("a password in the store has an unknown form")
	}
	normalized, err := precis.OpaqueString.String(password)
	if err != nil || len(password) > maxPasswordBytes {
		normalized = "" // matches no account, since passwords cannot be empty
	}
	got, err := h.compute(ctx, normalized, stored.salt, stored.memory, stored.passes, len(stored.sum))
	if err != nil {
		return false, err
	}
	return subtle.ConstantTimeCompare(got, stored.sum) == 1, nil
}

// storedHash is a parsed password hash, with the cost parameters with which it was computed.
type storedHash struct {
	memory    uint32 // KiB
	passes    uint32
	salt, sum []byte
}

// parseStoredHash parses a hash such as "$argon2id$v=19$m=19456,t=2,p=1$SALT$SUM". It returns false if the hash is
// malformed, or if its parameters are unsupported or too costly.
func parseStoredHash(hash string) (storedHash, bool) {
	const (
		maxMemory = 1 << 20 // KiB
		maxPasses = 100
	)
	parts := strings.Split(hash, "$")
	if len(parts) != 6 || parts[1] != "argon2id" {
		return storedHash{}, false
	}

	var version, memory, passes uint32
	var threads uint8
	if _, err := fmt.Sscanf(parts[2]+" "+parts[3], "v=%d m=%d,t=%d,p=%d", &version, &memory, &passes, &threads); err != nil {
		return storedHash{}, false
	}
	if version != argon2.Version || threads != hashThreads {
		return storedHash{}, false
	}
	if passes < 1 || passes > maxPasses || memory > maxMemory {
		return storedHash{}, false
	}

	salt, saltErr := base64.RawStdEncoding.DecodeString(parts[4])
	sum, sumErr := base64.RawStdEncoding.DecodeString(parts[5])
	if saltErr != nil || sumErr != nil || len(sum) == 0 {
		return storedHash{}, false
	}
	return storedHash{memory: memory, passes: passes, salt: salt, sum: sum}, true
}

// newSecret returns a cryptographically random string.
func newSecret() string { return rand.Text() + rand.Text()[:6] } // 160 bits

// digest returns the SHA-256 hash of a session's or token's secret. The store holds only the digest, never the secret.
func digest(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}
