"""The systems that are compared. To add one, subclass `System`, and name it in `ALL` and in the sections."""

from .etcd import Etcd
from .kvrocks import Kvrocks
from .mydatastore import MyDataStore, MyDataStoreOs
from .system import System
from .valkey import Valkey, ValkeyMemory, ValkeyWait

__all__ = ["Etcd", "Kvrocks", "MyDataStore", "MyDataStoreOs", "System", "Valkey", "ValkeyMemory", "ValkeyWait"]

#: In the order of the table's columns.
ALL: list[type[System]] = [MyDataStore, MyDataStoreOs, Valkey, ValkeyMemory, ValkeyWait, Kvrocks, Etcd]
#: Measured only if `--systems` names them.
OPTIONAL: list[type[System]] = [MyDataStoreOs, ValkeyMemory]
