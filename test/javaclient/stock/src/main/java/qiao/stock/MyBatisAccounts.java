package qiao.stock;

import org.apache.ibatis.annotations.Mapper;
import org.apache.ibatis.annotations.Select;
import org.apache.ibatis.annotations.Update;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Service;

@Service
@Profile("mybatis")
class MyBatisAccounts implements Accounts {
    private final AccountMapper mapper;

    MyBatisAccounts(AccountMapper mapper) {
        this.mapper = mapper;
    }

    @Override
    public void debit(long id) {
        mapper.debit(id);
    }

    @Override
    public void debitByOwner(String owner) {
        if (mapper.count(owner) > 0) {
            mapper.debitByOwner(owner);
        }
    }

    @Override
    public void lockAndDebit(long id) {
        mapper.setMoney(id, mapper.lock(id) - 1);
    }

    @Override
    public void loadAndDebit(long id) {
        mapper.setMoney(id, mapper.load(id) - 1);
    }
}

@Mapper
interface AccountMapper {
    @Update("UPDATE account SET money = money - 1 WHERE id = #{id}")
    void debit(long id);

    @Select("SELECT COUNT(*) FROM account WHERE owner = #{owner}")
    int count(String owner);

    @Update("UPDATE account SET money = money - 1 WHERE owner = #{owner}")
    void debitByOwner(String owner);

    @Select("SELECT money FROM account WHERE id = #{id} FOR UPDATE")
    long lock(long id);

    @Select("SELECT money FROM account WHERE id = #{id}")
    long load(long id);

    @Update("UPDATE account SET money = #{money} WHERE id = #{id}")
    void setMoney(long id, long money);
}
