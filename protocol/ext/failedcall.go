package ext

import (
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/clip"
)

// FailedCall describes the last call of a transaction's initiator that has failed. It has three parts, separated by spaces:
// the call's duration in milliseconds, its name, and the address of the called service. The name and the address are
// query-escaped, as in "12 shop.stock%2Ftake 10.0.0.8%3A20000". The address may be empty.
type FailedCall string

// maxTargetBytes limits the address in a FailedCall.
const maxTargetBytes = 80

// DescribeFailedCall encodes a FailedCall. It truncates a long name or target, and leaves out the parts of a target's URL
// that may hold credentials.
func DescribeFailedCall(name, target string, took time.Duration) FailedCall {
	query, user := strings.IndexByte(target, '?'), strings.LastIndexByte(target, '@')
	switch {
	case query < 0:
		target = target[user+1:]
	case user < query:
		target = target[user+1 : query]
	default: // Either character may be a part of a secret.
		target = ""
	}
	millis := strconv.FormatInt(took.Milliseconds(), 10)
	return FailedCall(millis + " " + url.QueryEscape(ShortCallName(name)) + " " + url.QueryEscape(clip.Ellipsis(target, maxTargetBytes)))
}

// Parse decodes c. ok is false if c is empty or malformed.
func (c FailedCall) Parse() (name, target string, took time.Duration, ok bool) {
	parts := strings.SplitN(string(c), " ", 4) // A later release may add parts.
	if len(parts) < 3 {
		return "", "", 0, false
	}
	millis, millisErr := strconv.ParseUint(parts[0], 10, 32)
	name, nameErr := url.QueryUnescape(parts[1])
	target, targetErr := url.QueryUnescape(parts[2])
	if millisErr != nil || nameErr != nil || targetErr != nil || name == "" {
		return "", "", 0, false
	}
	return strings.ToValidUTF8(name, ""), strings.ToValidUTF8(target, ""), time.Duration(millis) * time.Millisecond, true
}

// Checked returns c in its canonical form and within its limits, or "" if it is malformed.
func (c FailedCall) Checked() FailedCall {
	name, target, took, ok := c.Parse()
	if !ok {
		return ""
	}
	return DescribeFailedCall(name, target, took)
}
