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

// The cost of a password's hash: argon2id with 19 MiB, two passes and one thread, the least that OWASP
// recommends.
const (
	hashMemory, hashPasses, hashThreads = 19 << 10, 2, 1
	hashBytes                           = 32
	saltBytes                           = 16

	minPassword, maxPassword = 12, 256
)

// hasher bounds the hashes that are computed at once, so that logins take neither the memory nor
// the processors that transactions need.
type hasher struct {
	places chan struct{}
	memory uint32 // KiB for each new hash
}

func (h hasher) do(ctx context.Context, password string, salt []byte, memory, passes uint32, bytes int) ([]byte, error) {
	select {
	case h.places <- struct{}{}:
		defer func() { <-h.places }()
		return argon2.IDKey([]byte(password), salt, passes, memory, hashThreads, uint32(bytes)), nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for other logins: %w", ctx.Err())
	}
}

// hash checks a new password and returns what the store keeps of it.
func (h hasher) hash(ctx context.Context, password string) (string, error) {
	known, err := precis.OpaqueString.String(password)
	switch n := utf8.RuneCountInString(password); {
	case err != nil && n > 0:
		return "", bad("use letters, digits, spaces and signs", "the password has characters that cannot be typed everywhere")
	case n < minPassword || len(password) > maxPassword:
		return "", bad("use a long one; several words are easy to remember",
			fmt.Sprintf("the password has %d characters; it must have at least %d, and at most %d bytes", n, minPassword, maxPassword))
	}
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // which never fails
	sum, err := h.do(ctx, known, salt, h.memory, hashPasses, hashBytes)
	if err != nil {
		return "", err
	}
	encode := base64.RawStdEncoding.EncodeToString
	return h.text(encode(salt), encode(sum)), nil
}

// text is a hash as the store has it: with what it cost.
func (h hasher) text(salt, sum string) string {
	return fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=%d$%s$%s", argon2.Version, h.memory, hashPasses, hashThreads, salt, sum)
}

// dummyHash is the hash against which the password of an unknown person is checked, so that the
// answer takes as long as for others.
func (h hasher) dummyHash() string { return h.text(strings.Repeat("A", 22), strings.Repeat("A", 43)) }

// matches reports whether a hash is of the password.
func (h hasher) matches(ctx context.Context, hash, password string) (bool, error) {
	var version, memory, passes uint32
	var threads uint8
	parts := strings.Split(hash, "$")
	if len(parts) != 6 || parts[1] != "argon2id" {
		return false, fmt.Errorf("a password in the store has an unknown form")
	}
	_, err := fmt.Sscanf(parts[2]+" "+parts[3], "v=%d m=%d,t=%d,p=%d", &version, &memory, &passes, &threads)
	salt, err1 := base64.RawStdEncoding.DecodeString(parts[4])
	want, err2 := base64.RawStdEncoding.DecodeString(parts[5])
	const most = 1 << 20 // KiB
	if err != nil || err1 != nil || err2 != nil || version != argon2.Version || threads != hashThreads || passes < 1 || passes > 100 || memory > most || len(want) == 0 {
		return false, fmt.Errorf("a password in the store has an unknown form")
	}
	known, err := precis.OpaqueString.String(password)
	if err != nil || len(password) > maxPassword {
		known = "" // which is nobody's
	}
	got, err := h.do(ctx, known, salt, memory, passes, len(want))
	return err == nil && subtle.ConstantTimeCompare(got, want) == 1, err
}

// newSecret returns a random text that nobody can guess.
func newSecret() string { return rand.Text() + rand.Text()[:6] } // 160 bits

// digest is what the store keeps of a secret.
func digest(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}
