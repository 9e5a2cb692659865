package qiao.stock;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import jakarta.persistence.Version;
import java.util.List;
import org.springframework.context.annotation.Profile;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.stereotype.Service;

@Service
@Profile("jpa")
class JpaItems implements Items {
    private final ItemRepository items;
    private final VersionedItemRepository versioned;

    JpaItems(ItemRepository items, VersionedItemRepository versioned) {
        this.items = items;
        this.versioned = versioned;
    }

    @Override
    public void take(long id, Runnable pause) {
        Item item = items.findById(id).orElseThrow();
        pause.run();
        item.n--;
    }

    @Override
    public void takeVersioned(long id, Runnable pause) {
        VersionedItem item = versioned.findById(id).orElseThrow();
        pause.run();
        item.n--;
    }

    @Override
    public void takeDetached(long id, Runnable pause) {
        Item item = items.findById(id).orElseThrow();
        pause.run();
        item.n--;
        items.save(item);
    }

    @Override
    public void takeInBatch(long id, Runnable pause) {
        List<Item> loaded = items.findAllById(List.of(id));
        pause.run();
        loaded.get(0).n--;
        items.saveAll(loaded);
    }

    @Override
    public boolean exists(long id) {
        return items.existsById(id);
    }
}

interface ItemRepository extends JpaRepository<Item, Long> {}

interface VersionedItemRepository extends JpaRepository<VersionedItem, Long> {}

@Entity
class Item {
    @Id
    long id;

    String code;
    long n;
    String label;
}

@Entity
@Table(name = "item")
class VersionedItem {
    @Id
    long id;

    long n;

    @Version
    int version;
}
