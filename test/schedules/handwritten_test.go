package schedules

// statements returns a program that runs some statements, and pays if the last statement has found or changed a row.
func statements(name string, texts ...string) program {
	return program{name, func(s *session) {
		var last answer
		for _, text := range texts {
			last = s.step(text)
		}
		if last.rows > 0 {
			s.then(pay)
		}
	}}
}

const oneCart = "INSERT INTO cart VALUES (:id, 0);"

var (
	// addItem locks a cart for its global transaction, and adds an item to the cart in a later local transaction.
	addItem = program{"add an item", func(s *session) {
		s.step("UPDATE cart SET n = 10 WHERE id = :id")
		s.commitLocal()
		s.step("INSERT INTO item VALUES (:ownid, :id)")
	}}
	countInSubquery = statements("count the items in a subquery",
		"UPDATE cart SET n = (SELECT count(*) FROM item WHERE item.n = :id) WHERE id = :id")
	lockThenWrite = program{"lock, then write in another local transaction", func(s *session) {
		n := s.step("SELECT n FROM product WHERE id = :id FOR UPDATE").first
		s.step("UPDATE product SET n = " + n + " + 1 WHERE id = :id")
	}}
	lockThenCount = program{"lock the cart, then count", func(s *session) {
		s.step("UPDATE cart SET n = n + 1 WHERE id = :id")
		s.then("UPDATE cart SET n = " + s.step("SELECT count(*) FROM item WHERE item.n = :id").first + " WHERE id = :id")
	}}
)

// handWritten returns the scenarios that always run: regression tests for bugs in releases, and scenarios with more
// statements or transactions than the generated ones.
func handWritten(s *server) (all []*scenario) {
	add := func(sc scenario, level levelChoice, in ...shape) {
		sc.strict = true
		for _, shape := range in {
			all = append(all, sc.at(s, shape, level))
		}
	}
	twice := func(name string, by *addressing) scenario { return pair(s.kind(name), s.kind(name), by, 0) }
	skip := "insert ignore"
	if s == postgreSQL {
		skip = "do nothing"
	}

	// A request and its retry claim an idempotency key, or a coupon.
	add(twice(skip, byKey), defaultLevel, autocommit, first)
	add(twice(skip, byUnique), defaultLevel, autocommit, later)
	add(twice("insert", byKey), defaultLevel, autocommit)
	add(twice("update", byKey), defaultLevel, autocommit)
	add(twice("update", byUnique), defaultLevel, autocommit, later)
	add(twice("delete", byKey), defaultLevel, autocommit)
	if s != postgreSQL {
		add(twice("on duplicate key skip", byUnique), defaultLevel, first)
	}

	// The statements meet by a condition, or by a foreign key.
	add(twice("update", byCondition), defaultLevel, autocommit)
	deleteCart, addPart := statements("delete the cart", "DELETE FROM cart WHERE id = :id"), statements("add a part", "INSERT INTO part VALUES (:ownid, :id)")
	add(scenario{programs: []program{deleteCart, addPart}, setup: oneCart, mirrored: true}, defaultLevel, autocommit)

	// The statements spell a key differently from the table.
	add(decimalKey.pair(s.kind(skip), s.kind(skip)), defaultLevel, autocommit)
	add(dateKey.pair(s.kind("insert"), s.kind("insert")), defaultLevel, autocommit)
	if s != mySQL {
		add(uuidKey.pair(s.kind("delete"), s.kind("update")), defaultLevel, autocommit)
	}

	// In each read mode, a query reads an undecided row, and a program loads and saves a row.
	for _, reads := range protectedReads {
		missedRead := dateKey.pair(s.kind("delete"), s.kind("select"))
		missedRead.settings.reads = reads
		add(missedRead, defaultLevel, autocommit)
		dirtyRead := pair(s.kind("insert"), s.kind("select"), byUnique, 0)
		dirtyRead.settings.reads = reads
		add(dirtyRead, defaultLevel, autocommit, later)
		add(saving(reads, saveAtOnce, s.kind("update").program(byKey)), defaultLevel, autocommit)
	}

	for _, sc := range fracturedReads(committedReads) {
		add(sc, defaultLevel, autocommit)
		if sc.insertsLater && s == postgreSQL {
			add(sc, otherDefault, later)
			sc.settings.sharedStore = true
			add(sc, otherDefault, first)
			sc.settings.counters = true
			add(sc, defaultLevel, autocommit)
		}
	}

	// The holder commits, but not the value that the other transaction has seen.
	reinsert := statements("delete and insert again", "DELETE FROM product WHERE id = :id", "INSERT INTO product VALUES (:id, :code, 7, 1)")
	release := statements("claim and release", "INSERT INTO product VALUES (:id, :code, 7, 1)", "DELETE FROM product WHERE id = :id")
	add(scenario{programs: []program{reinsert, s.kind("update").program(byKey)}, setup: oneRow, mirrored: true}, defaultLevel, autocommit)
	add(scenario{programs: []program{release, s.kind(skip).program(byUnique)}, mirrored: true}, defaultLevel, autocommit)

	// One UPDATE fails on a unique value, and another UPDATE misses one of its two rows.
	rename := statements("take the unique value", "UPDATE product SET code = :code WHERE id = :otherid")
	add(scenario{programs: []program{s.kind("insert").program(byUnique), rename}, mirrored: true,
		setup: "INSERT INTO product VALUES (:otherid, NULL, 8, 1);"}, defaultLevel, autocommit, first)
	both := statements("update two rows", "UPDATE product SET n = n - 1 WHERE id IN (:id, :otherid) AND n >= 1")
	add(scenario{programs: []program{s.kind("update").program(byKey), both}, setup: twoRows, mirrored: true}, defaultLevel, autocommit)

	// Each transaction takes one row, and then finds that the other transaction has taken the second row. Waiting would
	// deadlock.
	take := func(name, one, other string) program {
		return statements(name, "UPDATE product SET n = 0 WHERE id = "+one+" AND n > 0", "UPDATE product SET n = 0 WHERE id = "+other+" AND n > 0")
	}
	crossing := []program{take("take both", ":id", ":otherid"), take("take both in reverse", ":otherid", ":id")}
	add(scenario{programs: crossing, setup: twoRows, mirrored: true}, defaultLevel, autocommit)

	// A statement misses an undecided row, and cannot run again.
	if s == postgreSQL {
		add(pair(s.kind("update"), s.kind("with delete"), byKey, 0), otherDefault, later)
	}

	// A locking query joins a row that an undecided transaction has deleted or changed.
	add(pair(s.kind("delete"), s.kind("join for update"), byKey, 0), defaultLevel, autocommit)
	add(pair(s.kind("update"), s.kind("join for update in reverse"), byUnique, 0), defaultLevel, autocommit, later)

	// A locking query keeps its row until the global transaction ends.
	add(scenario{programs: []program{lockThenWrite, lockThenWrite}, setup: oneRow, mirrored: true}, defaultLevel, autocommit)

	// A third transaction takes the row as soon as its holder has rolled back.
	for _, sc := range []scenario{twice("update", byKey), twice(skip, byUnique)} {
		sc.programs = append(sc.programs, sc.programs[0])
		add(sc, defaultLevel, autocommit)
	}

	// A transaction that has locked a parent row must see all changes of the row's previous holder.
	if s == postgreSQL {
		add(scenario{programs: []program{addItem, lockThenCount}, setup: oneCart, mirrored: true}, otherDefault, first)
	} else {
		add(scenario{programs: []program{addItem, countInSubquery}, setup: oneCart, mirrored: true}, otherDefault, first)
	}
	return all
}
