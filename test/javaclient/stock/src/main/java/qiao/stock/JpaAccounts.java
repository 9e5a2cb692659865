package qiao.stock;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import org.springframework.context.annotation.Profile;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.data.jpa.repository.Modifying;
import org.springframework.data.jpa.repository.Query;
import org.springframework.stereotype.Service;

@Service
@Profile("jpa")
class JpaAccounts implements Accounts {
    private final AccountRepository repository;

    JpaAccounts(AccountRepository repository) {
        this.repository = repository;
    }

    @Override
    public void debit(long id) {
        repository.debit(id);
    }

    @Override
    public void debitByOwner(String owner) {
        if (repository.countByOwner(owner) > 0) {
            repository.debitByOwner(owner);
        }
    }

    @Override
    public void lockAndDebit(long id) {
        repository.findLockedById(id).money--;
    }

    @Override
    public void loadAndDebit(long id) {
        repository.findById(id).orElseThrow().money--;
    }
}

interface AccountRepository extends JpaRepository<Account, Long> {
    @Modifying
    @Query("UPDATE Account SET money = money - 1 WHERE id = :id")
    void debit(long id);

    /** For existsByOwner, Hibernate writes FETCH FIRST on PostgreSQL, which Seata 2.1 cannot parse. */
    long countByOwner(String owner);

    @Modifying
    @Query("UPDATE Account SET money = money - 1 WHERE owner = :owner")
    void debitByOwner(String owner);

    /** For a pessimistic lock on PostgreSQL, Hibernate writes FOR NO KEY UPDATE, which Seata cannot parse. */
    @Query(value = "SELECT * FROM account WHERE id = :id FOR UPDATE", nativeQuery = true)
    Account findLockedById(long id);
}

@Entity
class Account {
    @Id
    long id;

    String owner;
    long money;
}
