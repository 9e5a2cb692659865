package pipeline

import (
	"slices"
	"strconv"
)

// maxCacheSlots is the maximum number of statements that one session keeps prepared.
const maxCacheSlots = 32

// preparedCache is a session's LRU cache of statements prepared with the SQL command
// PREPARE. A "text" here is a string of several statements that AT sends in one
// round trip. The cache lets a later text EXECUTE a statement without preparing it
// again.
//
// Each statement occupies a slot with a fixed name, such as qiao_kept_3. Evicting a statement needs no DEALLOCATE,
// because a new PREPARE under the same name replaces it. Statements are deallocated only when the server nears its
// limit (see statementQuota).
type preparedCache struct {
	quota *statementQuota
	slots []cacheSlot
	// clock is incremented on each use of a slot, to find the least recently used slot.
	clock uint64
	// types computes the signatures of arguments, which are part of the cache's keys.
	types ArgumentTypes
}

type cacheSlot struct {
	// key identifies the statement in the slot. It is zero unless the server is known to have prepared the statement.
	key    cacheKey
	usedAt uint64
}

// cacheKey identifies a cached statement by its text and by the result of ArgumentTypes.Of.
type cacheKey struct{ query, types string }

// slotUse records that a text executes the statement in one slot.
type slotUse struct {
	key  cacheKey
	slot int
	// prepared is true if the statement is already prepared. Otherwise the text must contain its PREPARE.
	prepared bool
}

var slotNames = numberedNames("qiao_kept_", maxCacheSlots)

func slotName(slot int) string { return slotNames[slot] }

// numberedNames returns n names that consist of prefix and a number, starting from 0.
func numberedNames(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = prefix + strconv.Itoa(i)
	}
	return names
}

// parseSettings is an SQL expression for the session settings that a statement captures when it is prepared. Cached
// statements are valid only while these settings stay the same, and the application may change them without AT
// noticing. So their value is saved in the user variable @qiao_settings, and each text compares it. The comparison also
// fails if a proxy has replaced or reset the session, because that clears the variable.
const parseSettings = "CAST(CONCAT_WS(',', DATABASE(), @@sql_mode, @@collation_connection, @@time_zone, @@div_precision_increment) AS BINARY)"

// sameParseSettings is an assignment that fails with an integer overflow if the
// settings have changed.
var sameParseSettings = overflowIf("NOT (@qiao_settings <=> " + parseSettings + ")")

// sessionCheck returns the assignment that a text must run before it uses any slot. If statements are cached, the
// assignment fails unless parseSettings is unchanged. If the cache is empty, it saves the current settings.
func (k *preparedCache) sessionCheck() string {
	if slices.ContainsFunc(k.slots, func(s cacheSlot) bool { return s.key != cacheKey{} }) {
		return sameParseSettings
	}
	return "@qiao_settings = " + parseSettings
}

// assignSlot returns the slot of a cached statement, or assigns a slot to a new statement. earlier lists the slots that the
// same text already uses, which cannot be evicted. ok is false if the statement must not be cached, or no slot is
// available. The caller must call recordOutcome after it has sent the text.
func (k *preparedCache) assignSlot(query string, args []any, earlier []slotUse) (use slotUse, ok bool) {
	use.key = cacheKey{query, k.types.Of(query, args)}
	use.slot = slices.IndexFunc(k.slots, func(s cacheSlot) bool { return s.key == use.key })
	use.prepared = use.slot >= 0
	if !use.prepared {
		if !MayKeep(query, use.key.types) {
			return use, false
		}
		use.slot = k.freeSlot()
		if use.slot < 0 {
			return use, false
		}
		usedByThisText := slices.ContainsFunc(earlier, func(e slotUse) bool { return e.slot == use.slot })
		if usedByThisText {
			return use, false
		}
		k.slots[use.slot].key = cacheKey{} // recordOutcome sets the key once the server has prepared the statement
	}
	k.clock++
	k.slots[use.slot].usedAt = k.clock
	return use, true
}

// freeSlot returns a new slot if the quota allows it, and otherwise the least recently used slot. It returns -1 if
// there are no slots.
func (k *preparedCache) freeSlot() int {
	if k.quota.takeSlot(len(k.slots)) {
		k.slots = append(k.slots, cacheSlot{})
	}
	oldest := -1
	for i, s := range k.slots {
		if oldest < 0 || s.usedAt < k.slots[oldest].usedAt {
			oldest = i
		}
	}
	return oldest
}

// recordOutcome updates the cache after a text has run. An error does not show how far the server got, so all slots that the
// text used are then marked as empty. A failed check of the session's settings empties the whole cache.
func (k *preparedCache) recordOutcome(uses []slotUse, err error) {
	if isFailedCheck(err) {
		clear(k.slots)
	}
	for _, use := range uses {
		if err == nil {
			k.slots[use.slot].key = use.key
		} else {
			k.slots[use.slot] = cacheSlot{}
		}
	}
}
