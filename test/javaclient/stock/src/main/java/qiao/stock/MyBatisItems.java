package qiao.stock;

import com.baomidou.mybatisplus.annotation.IdType;
import com.baomidou.mybatisplus.annotation.TableId;
import com.baomidou.mybatisplus.annotation.TableName;
import com.baomidou.mybatisplus.annotation.Version;
import com.baomidou.mybatisplus.core.mapper.BaseMapper;
import com.baomidou.mybatisplus.extension.plugins.MybatisPlusInterceptor;
import com.baomidou.mybatisplus.extension.plugins.inner.OptimisticLockerInnerInterceptor;
import com.baomidou.mybatisplus.extension.toolkit.Db;
import java.util.List;
import org.apache.ibatis.annotations.Mapper;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.stereotype.Service;

@Service
@Profile("mybatis")
class MyBatisItems implements Items {
    private final ItemMapper items;
    private final VersionedItemMapper versioned;

    MyBatisItems(ItemMapper items, VersionedItemMapper versioned) {
        this.items = items;
        this.versioned = versioned;
    }

    @Bean
    static MybatisPlusInterceptor optimisticLocking() {
        var interceptor = new MybatisPlusInterceptor();
        interceptor.addInnerInterceptor(new OptimisticLockerInnerInterceptor());
        return interceptor;
    }

    @Override
    public void take(long id, Runnable pause) {
        ItemRow item = items.selectById(id);
        pause.run();
        item.n--;
        items.updateById(item);
    }

    @Override
    public void takeVersioned(long id, Runnable pause) {
        VersionedItemRow item = versioned.selectById(id);
        pause.run();
        item.n--;
        if (versioned.updateById(item) == 0) {
            throw new OptimisticLockingFailureException("the version has changed");
        }
    }

    @Override
    public void takeDetached(long id, Runnable pause) {
        ItemRow item = items.selectById(id);
        pause.run();
        item.n--;
        items.insertOrUpdate(item);
    }

    @Override
    public void takeInBatch(long id, Runnable pause) {
        List<ItemRow> loaded = items.selectByIds(List.of(id));
        pause.run();
        loaded.get(0).n--;
        Db.saveOrUpdateBatch(loaded);
    }

    @Override
    public boolean exists(long id) {
        return items.selectById(id) != null;
    }
}

@Mapper
interface ItemMapper extends BaseMapper<ItemRow> {}

@Mapper
interface VersionedItemMapper extends BaseMapper<VersionedItemRow> {}

@TableName("item")
class ItemRow {
    @TableId(type = IdType.INPUT)
    Long id;

    String code;
    Long n;
    String label;
}

@TableName("item")
class VersionedItemRow {
    @TableId(type = IdType.INPUT)
    Long id;

    Long n;

    @Version
    Integer version;
}
